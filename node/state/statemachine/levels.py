"""Checks the feature level that operations need, so that no replica gets a command that its release can't apply.

Replicas never read the level when they apply a command: they learn of a new level at different times, and would
diverge. Whatever changes what a replica stores or answers is therefore a new kind of operation or command, with a new
level in its row of `OPCODES`. See docs/operate/upgrade.md.
"""

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.ring.feature_levels import CONDITIONAL_PATCHES_LEVEL, PLAIN_TEXT_LEVEL, WORDS_LEVEL
from ringhold.ring.topology import FEATURE_LEVEL, Topology

from .operations import CONDITIONAL, EDIT, OPCODES, Operation, parse_operations, split_operation
from .patches import IF_MATCHES


def check_enabled(operations: bytes, feature_level: int) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) if a cluster at this level must not get the encoded operations.

    The gateway calls this, not the leader, which may run the release that lacks the operation.
    """
    if feature_level < FEATURE_LEVEL:
        needed = max(map(level_of, parse_operations(operations)), default=1)
        if needed > feature_level:
            raise not_enabled(needed, feature_level)


def check_filter_enabled(wanted: Filter | None, topology: Topology) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) if a leader of this cluster may not know an operator of the filter."""
    if wanted is not None and wanted.has_words and topology.feature_level < WORDS_LEVEL:
        raise not_enabled(WORDS_LEVEL, topology.effective_level)


def check_index_enabled(definition: IndexDefinition, topology: Topology) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) if a replica of this cluster may be unable to read the definition."""
    check_filter_enabled(definition.filter, topology)
    if definition.has_words and topology.feature_level < WORDS_LEVEL:
        raise not_enabled(WORDS_LEVEL, topology.effective_level)


def check_text_enabled(text: str, topology: Topology) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) if a node of an earlier release would stop at this stored text."""
    if topology.feature_level < PLAIN_TEXT_LEVEL and not text.isprintable():
        raise not_enabled(PLAIN_TEXT_LEVEL, topology.effective_level)


def level_of(operation: Operation) -> int:
    kind, _, rest = operation
    if kind & ~CONDITIONAL == EDIT and split_operation(kind, rest)[2][0] & IF_MATCHES:
        return CONDITIONAL_PATCHES_LEVEL
    return OPCODES[kind & ~CONDITIONAL].level


def not_enabled(needed: int, feature_level: int) -> RingholdError:
    return error_for(
        Reason.FEATURE_NOT_ENABLED,
        f"this needs feature level {needed}, and the cluster has level {feature_level}: when all nodes run a "
        "release that supports it, run `ringhold cluster upgrade`",
        {"needed_level": str(needed), "feature_level": str(feature_level)},
    )
