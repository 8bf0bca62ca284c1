"""What Ringhold costs: run `make bench`. benchmarks/README.md has the method."""
