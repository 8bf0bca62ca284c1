"""Times generated queries on skewed data beside MongoDB and PostgreSQL, and finds those that read too much.

workload.py generates the records and queries, and model.py answers them in plain Python. stores.py runs them in each
system. families.py ranks the gaps to the other systems, and ratios.py compares Ringhold with itself. words.py has
the searches by words.
"""
