"""The error after which a node must stop."""


class FatalError(Exception):
    """The node can't continue, wherever this is raised."""
