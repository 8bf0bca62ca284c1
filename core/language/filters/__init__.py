"""Filters on the fields of JSON records, in MongoDB's notation. See docs/reference/query-language.md.

Start at parsing.py, which lists the operators and builds the tree of conditions.py. evaluation.py tests records against
that tree, and patterns.py begins the modules for `$regex`.
readings.py and missing_offsets.py concern only a call's filter.

Two other packages know the operators: node/requests/query/planning/ finds the index ranges for them, and
api/client/_collections/ translates them for models.
"""
