"""Measures Ringhold, etcd and MongoDB through their Python clients, on loaded stores and one system at a time."""
