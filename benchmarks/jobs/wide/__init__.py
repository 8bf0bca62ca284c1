"""Times many features beside the fastest other system that has each, at two sizes, and ranks the gaps.

jobs.py has the jobs and their checks. Each system has a *store*: a class with a method for each of its features, which
does the job in that system's own best way. stage.py runs the jobs and makes the table.
"""
