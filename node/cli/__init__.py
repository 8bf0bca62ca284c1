"""The `ringhold` program: the commands that run a node or work on its files, joined with those of a client."""
