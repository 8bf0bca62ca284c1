"""What Ringhold costs: run `make bench`. docs/operate/performance.md has the method."""
