"""Which other pods the seeds of a StatefulSet ask before they found a cluster."""

from pathlib import Path

import pytest

from ringhold.node.config import NodeConfig
from ringhold.node.process.pod import later_pods

SEEDS = tuple(f"db-{ordinal}.peers.shop.svc:50052" for ordinal in range(3))


def pod(ordinal, seeds=SEEDS, on_sigterm="kubernetes"):
    return NodeConfig.model_construct(
        data_dir=Path("data"),
        name=f"db-{ordinal}",
        advertise_http=f"db-{ordinal}.peers.shop.svc:50052",
        seeds=seeds,
        bootstrap_expect=3,
        on_sigterm=on_sigterm,
    )


def test_the_pods_after_the_seeds_are_asked():
    """They have the domain and the port of this pod."""
    assert later_pods(pod(0)) == tuple(f"db-{ordinal}.peers.shop.svc:50052" for ordinal in range(3, 13))


@pytest.mark.parametrize(
    "config",
    [
        pod(3, ("peers.shop.svc:50052",) * 3),
        pod(3, (*SEEDS, "db-0.peers.other.svc:50052")),
        pod(3, on_sigterm="restart"),
        pod(3, ()),
    ],
)
def test_nothing_follows_from_other_seeds(config):
    """Their names say nothing about further pods."""
    assert later_pods(config) == ()
