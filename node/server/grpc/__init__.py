"""The package grpc."""
