"""The entry point of every client call. Start at `Gateway` in gateway.py: `mutate` for Set, `get_by_index` for queries.

mutations.py builds the command of a write, transaction_requests.py that of a transaction, and submitter.py sends it.
batches.py and bulk/ serve the calls on many keys.
"""
