"""Makes a new cluster of the surviving nodes if a majority of replicas is permanently lost. Works on stopped nodes.

Read it in the order of its steps: inspection.py, planning.py and application.py.
"""
