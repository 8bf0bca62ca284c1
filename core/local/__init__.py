"""The files of a local directory. See docs/internals/architecture.md, "Local directories".

api/connecting/directories.py is the application's side, and node/local/ is the node's.
"""
