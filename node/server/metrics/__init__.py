"""What a node reports about itself: metrics (start with metrics.py), activity, slow requests and traces."""
