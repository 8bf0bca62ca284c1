"""An order processing workload derived from TPC-C. Its results are not comparable with published TPC-C results."""
