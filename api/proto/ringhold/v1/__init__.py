"""The generated stubs of the public API."""

from ...._internal import deprecated
from . import cluster_pb2

deprecated.add_to_cluster_messages(cluster_pb2.__name__)
