"""The commands of a client, and the frame that all commands share. They need no code of a node."""
