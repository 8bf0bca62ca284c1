"""The configuration of gossip. See docs/internals/network.md for how the values work together."""

from dataclasses import dataclass, replace

KIB = 1024


@dataclass(frozen=True, slots=True)
class GossipConfig:
    """Timings and limits of the membership protocol. The defaults suit one data centre.

    In the formulas n is the number of members that may be alive, including the local one. A dead member is detected
    after about (1 + suspicion_min_factor * max(1, log10 n)) * probe_interval_s. All nodes of a cluster should use the
    same values.
    """

    probe_interval_s: float = 1.0
    """The interval between probes. One member is probed per interval * (1 + health score). Lowering it detects failures
    faster, but uses more bandwidth."""

    probe_timeout_s: float = 0.5
    """The wait for an ack, and again for those of ping-reqs, each times (1 + health score). Raising it avoids false
    suspicions of slow members, but detects failures later. It should be at most half of the probe interval."""

    relay_timeout_share: float = 0.8
    """The part of probe_timeout_s that a relay waits for the target of a ping-req. The rest is for the answer of the
    relay. Raising it makes the relay's negative answers arrive too late, lowering it misses slow targets."""

    indirect_probes: int = 3
    """The number of members that are asked to ping a member that did not answer. Raising it avoids false suspicions
    because of network problems between two nodes, but uses more bandwidth when a member fails."""

    suspicion_min_factor: float = 4.0
    """A member is SUSPECT for at least this * max(1, log10 n) * probe_interval_s before it is declared DEAD. Raising it
    gives a live member more time to refute, but detects failures later."""

    suspicion_max_factor: float = 6.0
    """If no other node confirms a suspicion, it lasts this many times the minimum. Raising it limits the damage that
    one slow node can do, but delays the detection if only few nodes notice the failure."""

    suspicion_confirmations: int = 2
    """The number of independent confirmations that reduce the suspicion timeout from its maximum to its minimum (k in
    the Lifeguard paper). Raising it makes a false DEAD less likely, but detects failures later."""

    health_score_max: int = 8
    """The highest health score (Lifeguard's local health multiplier). Probe interval and timeout scale by 1 + score.
    Raising it makes a slow node suspect others less often, but return later to the normal rate of probes."""

    loop_lag_s_max: float = 0.1
    """A later tick raises the health score by one. Raising it makes a node blame others for its own stalls."""

    retransmit_factor: int = 4
    """Determines how often an update is piggybacked on messages: retransmit_factor * ceil(log10(n + 1)) times. Raising
    it makes it more likely that an update reaches all members without a push-pull, but uses more bandwidth."""

    push_fanout: int = 3
    """How many random members get new updates at once. Raising it spreads them faster, but uses more bandwidth."""

    push_interval_s_min: float = 0.1
    """The least time between two pushes, in which updates collect. Raising it saves messages, but delays updates."""

    push_pull_interval_s: float = 10.0
    """The interval between push-pulls with a random member, which compare all members. Lowering it makes all nodes
    converge faster after messages were lost, but uses more bandwidth in large clusters."""

    push_pull_timeout_s: float = 2.0
    """The timeout of a push, and of one page of a push-pull. Raising it keeps connections to dead members longer."""

    join_retry_min_s: float = 0.1
    """The first pause between attempts to reach any member. It doubles with each attempt. Lowering it causes more
    refused connections when all nodes start at once."""

    join_retry_max_s: float = 5.0
    """The longest pause between attempts to reach any member. Raising it makes an isolated node rejoin later."""

    join_push_pull_delay_s: float = 0.4
    """The time from the first contact with a member to a second push-pull, which fetches what has spread since."""

    join_fanout: int = 3
    """The number of seeds, and of members from the former run, that are contacted in each attempt to join. Raising it
    joins faster if many of them are down, but uses more bandwidth."""

    reconnect_interval_s: float = 30.0
    """The interval at which one dead member or unknown seed is contacted, so that both sides of a healed network
    partition find each other. Raising it delays this."""

    tick_s: float = 0.15
    """The resolution of all timers, and the interval at which the lag of the event loop is measured. Lowering it uses
    more CPU while the node is idle. The default is the interval of a node's heartbeats, so both share a wake-up."""

    leave_timeout_s: float = 1.0
    """The most time for announcing LEFT to peers. Raising it delays a shutdown if they don't answer."""

    forget_after_s: float = 600.0
    """The time after which a DEAD or LEFT member is deleted if the topology does not contain it. Raising it shows for
    longer that a node has tried to join, but fills the list with members that never return."""

    replace_after_s: float = 60.0
    """The time for which a member must be DEAD or LEFT before a new node with its name replaces it. Raising it gives a
    restarting node more time to return, but a node that has lost its disk takes longer to get its replicas back."""

    members_max: int = 4_096
    """The most members, at about 1 KiB of memory each. Updates of further ones are refused and counted."""

    requests_in_flight_max: int = 64
    """The maximum number of concurrent requests. Further ones fail at once and are counted. Raising it uses more
    sockets and memory when many members hang."""

    def __post_init__(self) -> None:
        is_timeout_valid = 0 < self.probe_timeout_s <= self.probe_interval_s
        rules = {
            "probe_timeout_s must be above 0, and at most the interval": is_timeout_valid,
            "relay_timeout_share must be between 0 and 1": 0 < self.relay_timeout_share < 1,
            "suspicion_max_factor must be at least 1": self.suspicion_max_factor >= 1,
            "suspicion_confirmations must be at least 1": self.suspicion_confirmations >= 1,
            "tick_s must be above 0": self.tick_s > 0,
        }
        for rule, holds in rules.items():
            if not holds:
                raise ValueError(f"gossip: {rule}")

    def with_timeout_factor(self, factor: float) -> "GossipConfig":
        """Returns the configuration for distant members: every wait for an answer takes `factor` times as long."""
        return replace(
            self,
            probe_interval_s=self.probe_interval_s * factor,
            probe_timeout_s=self.probe_timeout_s * factor,
            push_pull_timeout_s=self.push_pull_timeout_s * factor,
            leave_timeout_s=self.leave_timeout_s * factor,
        )


UPDATES_MAX = 100
"""Updates in one message. 100 updates of the maximum size (2.4 KiB) fit in BODY_BYTES_MAX."""

PIGGYBACK_UPDATES_MAX = 24
"""Updates that are piggybacked on a ping or its ack. The limit keeps probes small."""

DIGESTS_MAX = 500
"""Digests in one page of a push-pull."""

BODY_BYTES_MAX = 256 * KIB
"""The maximum size of the body of a request, and of an answer unless the caller accepts a larger one."""


def local() -> GossipConfig:
    """The preset for one machine. A lost message means that a process has exited, so failures are detected faster."""
    return GossipConfig(
        suspicion_min_factor=3.0, suspicion_max_factor=3.0, reconnect_interval_s=5.0, replace_after_s=2.0
    )


def lan() -> GossipConfig:
    """The preset for one data centre, which has the defaults."""
    return GossipConfig()
