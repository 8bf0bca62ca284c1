"""The subcommands that run, check or repair a node, one module for each group. Start at serve.py."""
