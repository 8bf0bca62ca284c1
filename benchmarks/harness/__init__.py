"""What all benchmarks share: the load generators, the rounds, and the computation and printing of figures."""
