"""Gives the definition in a request its version of the rules, which most requests leave to the cluster."""

from dataclasses import replace

from ...api._internal.indexes.index_definitions import FIRST_RULES, LATEST_RULES, LATEST_RULES_LEVEL, IndexDefinition
from ...api._internal.indexes.index_derivation import check_defaults
from ...api.proto.ringhold.v1 import indexes_pb2
from ..statemachine.levels import not_enabled


def parse_requested(sent: indexes_pb2.IndexDefinition) -> IndexDefinition:
    """Checks what does not depend on the cluster. Raises InvalidRequest."""
    return IndexDefinition.parse(sent.name, sent.prefix, sent.fields, sent.unique, sent.rules or LATEST_RULES)


def latest_rules_at(feature_level: int) -> int:
    return LATEST_RULES if feature_level >= LATEST_RULES_LEVEL else FIRST_RULES


def new_definition(sent: indexes_pb2.IndexDefinition, feature_level: int) -> IndexDefinition:
    """The definition of an index that is about to be built. Raises InvalidRequest and FEATURE_NOT_ENABLED."""
    wanted = parse_requested(sent)
    check_defaults(wanted)
    if sent.rules != FIRST_RULES:  # a restore brings back whatever version 0.2.0 has accepted
        for field in wanted.fields:
            field.check_notation()
    if feature_level >= LATEST_RULES_LEVEL:
        return wanted
    if sent.rules > FIRST_RULES or any(field.needs_latest_rules for field in wanted.fields):
        raise not_enabled(LATEST_RULES_LEVEL, feature_level)
    return replace(wanted, rules=FIRST_RULES)


def asks_for(sent: indexes_pb2.IndexDefinition, existing: IndexDefinition) -> bool:
    """Whether a request repeats an existing definition. A program does that at each start, also after an upgrade."""
    wanted = parse_requested(sent)
    is_alike = (wanted.prefix, wanted.fields, wanted.unique) == (existing.prefix, existing.fields, existing.unique)
    return is_alike and sent.rules in (0, existing.rules)
