"""Declared indexes: their catalog across the cluster, and their builds. See docs/internals/indexes.md.

Start at service.py. builder.py runs the steps of a build. build_pace.py has their sizes and the limits of the pauses
between them, and build_schedule.py computes each pause.
"""
