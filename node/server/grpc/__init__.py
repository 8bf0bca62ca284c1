"""The gRPC services. Start with services.py, whose handlers call the dispatcher.

They run on the default server in ../http2, or on `grpc.aio`, which alone needs reception.py and its two limiters.
"""
