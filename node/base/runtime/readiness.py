"""Why a node that has started is not ready. `/health/ready` returns these strings."""

DISK_IS_STALLED = "its disk is stalled"
IS_CUT_OFF = "it has no connection to a majority of any partition's replicas"
RULES_ARE_OUTDATED = "it can't confirm its access rules with the leader of the system group"
