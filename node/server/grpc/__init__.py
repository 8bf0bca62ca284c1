"""The gRPC services, which run on the server in ../http2. Their handlers in services.py call the dispatcher."""
