"""Counts the Python calls of an operation. Unlike times, the counts do not depend on the machine's other load."""
