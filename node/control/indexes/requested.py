"""Parses the index definition in a request, and chooses the version of its *rules*: how it turns JSON into entries.

FIRST_RULES (1) are those of old indexes and backups, and LATEST_RULES (2) the usual ones. Only an index that needs them
gets POSITION_RULES (3), where a number in a path is also an array position, or SIGNED_RULES (4), where a leading "-"
makes a field descending. `sent.rules` is 0 unless the request names a version. `rules_max` is the client's highest.
"""

from dataclasses import replace

from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.core.language.indexes.index_definitions import (
    FIELDS_MAX,
    FIRST_RULES,
    LATEST_RULES,
    POSITION_RULES,
    SIGNED_RULES,
    IndexDefinition,
    needs_sign,
)
from ringhold.core.language.indexes.index_derivation import check_defaults
from ringhold.core.language.indexes.index_fields import invalid_definition
from ringhold.core.language.indexes.selections import requested_definition
from ringhold.core.language.indexes.time_zones import by_name, have_other_transitions


def sent_definition(request: indexes_pb2.CreateIndexRequest) -> indexes_pb2.IndexDefinition:
    """The definition in a request. Raises InvalidRequest."""
    if request.definition.filter or (request.HasField("definition") and request.HasField("partial_definition")):
        raise invalid_definition("send a definition with a filter as `partial_definition`, in place of `definition`")
    return requested_definition(request)


def parse_requested(sent: indexes_pb2.IndexDefinition, rules_max: int = SIGNED_RULES) -> IndexDefinition:
    """Parse a definition, with the checks that do not depend on the cluster. Raises InvalidRequest."""
    has_signs = rules_max >= SIGNED_RULES and any(map(needs_sign, sent.fields[:FIELDS_MAX]))
    rules = sent.rules or (SIGNED_RULES if has_signs else LATEST_RULES)
    parsed = IndexDefinition.parse(sent.name, sent.prefix, sent.fields, sent.unique, rules, sent.filter)
    return parsed if sent.rules or parsed.descending else replace(parsed, rules=LATEST_RULES)


def rebuild_rules_max(request: indexes_pb2.RebuildIndexRequest, current: IndexDefinition) -> int:
    """The `rules_max` of a successor. An index never loses its positions, and a field that stays keeps its meaning."""
    if request.fields and request.rules_max:
        rules_max = max(request.rules_max, min(current.rules, POSITION_RULES))
    else:
        rules_max = SIGNED_RULES
    if current.has_signed_name_among(request.fields or current.field_texts):
        return min(rules_max, POSITION_RULES)
    return rules_max


def new_definition(sent: indexes_pb2.IndexDefinition, rules_max: int = SIGNED_RULES) -> IndexDefinition:
    """The definition to build, with rules up to `rules_max`. Raises InvalidRequest."""
    wanted = parse_requested(sent, rules_max)
    check_defaults(wanted)
    if sent.rules != FIRST_RULES:  # a restore brings back whatever these rules have accepted
        for field in wanted.fields:
            field.check_notation()
    if not sent.rules and not wanted.descending and wanted.has_positions and rules_max >= POSITION_RULES:
        return replace(wanted, rules=POSITION_RULES)
    return wanted


def asks_for(sent: indexes_pb2.IndexDefinition, existing: IndexDefinition, rules_max: int = SIGNED_RULES) -> bool:
    """Whether a request repeats an existing definition. Applications do that at each start, even after an upgrade."""
    has_rules = sent.rules in (0, existing.rules, min(existing.rules, rules_max))
    if existing.has_signed_name_among(sent.fields):
        rules_max = POSITION_RULES
    return _comparison_key(parse_requested(sent, rules_max)) == _comparison_key(existing) and has_rules


def asks_for_successor(
    sent: indexes_pb2.IndexDefinition, successor: IndexDefinition, rules_max: int = SIGNED_RULES
) -> bool:
    """Whether a request repeats a successor's definition, including its zones' transitions, which a rebuild renews."""
    wanted = parse_requested(sent, rules_max)
    return _comparison_key(wanted) == _comparison_key(successor) and not have_other_transitions(
        wanted.texts, successor.texts
    )


def _comparison_key(definition: IndexDefinition) -> tuple[object, ...]:
    texts = definition.filter_text, *map(str, definition.fields)
    return definition.prefix, definition.unique, definition.descending, *map(by_name, texts)
