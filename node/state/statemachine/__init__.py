"""What a committed command does to the rows. State machines are deterministic and read no local state.

Start at records.py, the state machine of a partition; topology.py is that of the system group. operations.py defines
the commands, evaluation.py what each does to a record, and encoding.py how records are stored.

expiry.py says when a record has expired. cluster/replication/expiry.py proposes the commands that remove it.
"""
