"""What applications use: `client`, `bulk`, `backup`, `errors`, `limits`, `proto`, and the client commands in `cli`.

`views` formats results for the commands and the console. Besides the public API, `proto` defines the messages between
nodes and the stored ones, which are private. Nothing here imports `node/` or `gossip/`.
"""
