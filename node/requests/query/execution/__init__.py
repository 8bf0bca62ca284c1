"""The gateway's side of a query: asks the partitions, and merges their answers into pages.

index_pages.py, query_pages.py and scan_pages.py each serve one call, through pipeline.py and then scatter_gather.py.
"""
