"""The client commands of `ringhold`, and the framework that all commands share. They need no code of a node."""
