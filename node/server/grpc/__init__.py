"""The gRPC front: its two servers, the reception of messages, and the handlers that call the dispatcher."""
