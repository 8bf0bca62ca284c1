"""The subcommands that are clients of a cluster, one module for each group. Start at records.py for `get` and `set`."""
