"""The entry point of every client call. Start at `Gateway` in gateway.py: `mutate` for Set, `get_by_index` for queries.

mutations.py checks a write against api/limits.py and builds its command, transaction_requests.py does so for a
transaction, and submitter.py sends the command. batches.py and bulk/ serve the calls on many keys.
"""
