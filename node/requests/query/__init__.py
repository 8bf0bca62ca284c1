"""Index queries, scans, counts and aggregates. Start at execution/index_pages.py, which serves GetByIndex.

planning/ turns a request into a plan. execution/ scatters the plan to the leaders and gathers their answers, in the
format of wire.py. leader/ reads the partitions of one node. large_queries.py makes a large query wait for its turn.
"""
