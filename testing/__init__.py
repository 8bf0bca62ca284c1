"""Real clusters for the tests of applications that use Ringhold. See docs/guide/testing.md.

pytest imports this package at every start, for its plugin, so the names are loaded on first use.
"""

from typing import TYPE_CHECKING

__all__ = ["LocalCluster", "NodeNotReady"]

if TYPE_CHECKING:
    from .local_cluster import LocalCluster, NodeNotReady
else:

    def __getattr__(name: str) -> type:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from . import local_cluster

        return getattr(local_cluster, name)
