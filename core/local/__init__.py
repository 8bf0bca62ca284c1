"""The application's side of a local directory. See docs/internals/architecture.md, "Local directories".

Start at directories.py. node/local/ is the node's side.
"""
