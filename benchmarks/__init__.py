"""What Ringhold costs: run `make bench`. docs/internals/benchmarks.md has the method."""
