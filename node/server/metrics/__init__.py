"""What a node reports about itself and its requests: metrics, activity, slow requests and traces."""
