"""What follows from seeds that are the first pods of this node's StatefulSet. See docs/operate/kubernetes.md."""

from ..config import NodeConfig
from ..shutdown.policy import parse_pod_name

LATER_PODS = 10
"""How many pods after the seeds are asked for their cluster before a new one is created."""


def later_pods(config: NodeConfig) -> tuple[str, ...]:
    """The addresses that the pods after the seeds have, if they exist. Empty unless all seeds are pods of this set."""
    name, _, domain = config.http_address.partition(".")
    own = parse_pod_name(name)
    if config.on_sigterm != "kubernetes" or name != config.name or own is None or not config.seeds:
        return ()
    ordinals = []
    for seed in config.seeds:
        seed_name, _, seed_domain = seed.partition(".")
        pod = parse_pod_name(seed_name)
        if pod is None or (pod[0], seed_domain) != (own[0], domain):
            return ()
        ordinals.append(pod[1])
    return tuple(f"{own[0]}-{max(ordinals) + step}.{domain}" for step in range(1, LATER_PODS + 1))


def only_joins(config: NodeConfig) -> bool:
    """All pods have the same flags. If five start at once, two more founders than expected would block the three."""
    has_founders = len(config.seeds) >= (config.bootstrap_expect or 0)
    return has_founders and config.http_address not in config.seeds and bool(later_pods(config))
