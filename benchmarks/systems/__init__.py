"""Starts and stops the measured servers: Ringhold, etcd, MongoDB and PostgreSQL."""
