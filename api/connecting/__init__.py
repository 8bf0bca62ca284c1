"""How the client and the commands reach a node. It is private, and loads without the client, for a faster start.

dialer.py opens sockets. directories.py launches the node of a local directory, whose own side is in node/local/.
"""
