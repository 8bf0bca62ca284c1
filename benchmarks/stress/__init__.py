"""Measures goodput, memory and event loop stalls under more or heavier requests than a cluster is sized for."""
