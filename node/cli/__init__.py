"""The `ringhold` command. Start with root.py, which adds the commands for nodes (commands/) to those of api/cli."""
