"""docs/reference/limits.md states the limits that the code has."""

import re
from dataclasses import asdict
from pathlib import Path

from ringhold.api.errors import CLASS_BY_REASON
from ringhold.api.limits import KIB, MIB, TTL_MS_MAX, Limits
from ringhold.core.language.aggregates import aggregations, merging, values
from ringhold.core.language.documents import edits, json_texts, lists, merge_patch
from ringhold.core.language.filters import parsing, pattern_syntax, patterns
from ringhold.core.language.indexes import conversions, field_values, index_definitions, index_derivation, index_fields
from ringhold.core.language.values import paths
from ringhold.core.wire import commands, read_tokens
from ringhold.core.wire.positions import OFFSET_MAX
from ringhold.core.wire.transactions import TRANSACTION_READS_MAX, TRANSACTION_WRITES_MAX
from ringhold.node import config
from ringhold.node.cluster.replication import lock_queues
from ringhold.node.requests.gateway.bulk import first_notes, key_pages
from ringhold.node.requests.query.leader import sorting
from ringhold.node.requests.usage import service, tree
from ringhold.node.requests.watch import positions, streams
from ringhold.node.server import watch_call
from ringhold.node.state.reading import projection, queries
from ringhold.node.state.statemachine import (
    branches,
    catalog,
    consistent_snapshots,
    dedupe,
    history,
    journals,
    parts,
    patch_results,
    rehearsal,
)
from ringhold.node.state.statemachine.derivation import ADDED_BYTES_MAX, ADDED_WORDS_BYTES_MAX
from ringhold.ring import access, hashing, topology

PAGE = (Path(__file__).parents[3] / "docs/reference/limits.md").read_text()
ROWS = re.findall(r"^\| (.+?) \| (.+?) \|", PAGE, re.MULTILINE)
UNITS = {"": 1, " KiB": KIB, " MiB": MIB, " minutes": 60_000, " years": 365 * 86_400_000}

FIXED_LIMITS: dict[str, list[float]] = {
    "TTL": [TTL_MS_MAX],
    "indexes per cluster": [index_definitions.DEFINITIONS_MAX],
    "cover one key": [index_definitions.DEFINITIONS_PER_KEY_MAX],
    "Concurrent rebuilds": [catalog.REBUILDS_MAX],
    "Fields per index": [index_definitions.FIELDS_MAX],
    "Index prefix": [index_definitions.PREFIX_BYTES_MAX, index_definitions.FILTER_BYTES_MAX],
    "field with its options": [index_fields.FIELD_BYTES_MAX],
    "Earlier names": [index_fields.EARLIER_NAMES_MAX],
    "Indexed value": [index_derivation.VALUE_BYTES_MAX],
    "Indexed number": [conversions.NUMBER_CHARACTERS_MAX],
    "JSON nesting": [json_texts.DEPTH_MAX],
    "Array elements": [field_values.ELEMENTS_MAX],
    "path to a field": [field_values.READ_BYTES_MAX],
    "in one index": [field_values.ENTRIES_MAX, index_derivation.ENTRIES_BYTES_MAX],
    "in all indexes": [index_derivation.RECORD_ENTRIES_MAX, index_derivation.RECORD_ENTRIES_BYTES_MAX],
    "Entries of one request": [ADDED_BYTES_MAX],
    "Different words": [field_values.WORD_ENTRIES_MAX],
    "Word entries of a record": [index_derivation.RECORD_WORDS_MAX, index_derivation.RECORD_WORDS_BYTES_MAX],
    "Word entries of a request": [ADDED_WORDS_BYTES_MAX],
    "`$words`": [parsing.SEARCH_CHARACTERS_MAX],
    "New unique values": [commands.NEW_UNIQUE_VALUES_MAX],
    "Filter size": [parsing.FILTER_BYTES_MAX, parsing.CONDITIONS_MAX, parsing.OPERANDS_MAX],
    "Regular expressions": [patterns.PATTERNS_MAX, patterns.CHARACTERS_MAX, pattern_syntax.INSTRUCTIONS_MAX],
    "One regular expression": [pattern_syntax.REPEATS_MAX, pattern_syntax.PROPERTIES_MAX],
    "`$caseless`": [conversions.CASELESS_CHARACTERS_MAX],
    "Named time zones": [parsing.NAMED_ZONES_MAX],
    "Field path": [paths.PATH_BYTES_MAX, paths.PATH_NAMES_MAX],
    "by a sort": [sorting.SORT_WORK_MAX],
    "`offset`": [OFFSET_MAX],
    "`fields`": [projection.PATHS_MAX],
    "`query`": [queries.LISTED_RANGES_MAX],
    "`find`": [queries.RANGES_MAX],
    "`where`": [queries.FILTERS_MAX],
    "Aggregate definition": [aggregations.MEASURES_MAX, aggregations.GROUP_FIELDS_MAX],
    "Aggregate groups": [merging.GROUPS_MAX],
    "Aggregated number": [values.DIGITS_MAX],
    "Group key": [values.VALUE_BYTES_MAX],
    "deleted or patched": [key_pages.KEYS_PER_PAGE_MAX],
    "Transaction size": [TRANSACTION_READS_MAX, TRANSACTION_WRITES_MAX],
    "named by a transaction": [branches.NAMED_BYTES_MAX],
    "`return_previous`": [branches.READ_BYTES_MAX],
    "in a transaction": [read_tokens.EXAMINED_MAX, read_tokens.EXAMINED_BYTES_MAX],
    "Prepared transactions": [parts.PREPARED_PARTS_MAX, parts.PREPARED_BYTES_MAX],
    "commit decisions": [parts.DECISIONS_MAX],
    "waiting for locks": [lock_queues.WAITING_KEYS_MAX],
    "edits in a patch": [json_texts.DEPTH_MAX, merge_patch.SUMS_MAX, edits.EDITS_MAX],
    "filters of `remove_where`": [edits.FILTERS_BYTES_MAX, lists.OPERAND_BYTES_MAX],
    "Added number": [merge_patch.DIGITS_MAX, merge_patch.EXPONENT_MAX],
    "Time zone names": [edits.ZONE_USES_MAX],
    "Stored records patched": [rehearsal.READ_BYTES_MAX],
    "parsed JSON": [patch_results.LOGGED_BYTES_MAX, merge_patch.WORK_BYTES_MAX],
    "`patch_first`": [first_notes.ROUNDS_MAX],
    "Watches per node": [streams.PARTITIONS_PER_WATCH],
    "Change history": [history.HISTORY_BYTES_MAX, history.EXCESS_BYTES_MAX],
    "without a leader": [positions.UNANSWERED_S_MAX],
    "Unread watch": [watch_call.WATCH_UNREAD_S_MAX],
    "Time to retry": [dedupe.DEDUPE_WINDOW_MS],
    "Stored outcomes": [
        dedupe.DEDUPE_RECORDS_MAX * dedupe.LARGE_RECORDS_FACTOR,
        dedupe.DEDUPE_BYTES_MAX * dedupe.LARGE_BYTES_FACTOR,
    ],
    "Partitions per cluster": [hashing.PARTITIONS_MAX],
    "Topology size": [topology.TOPOLOGY_BYTES_MAX],
    "Replication factor": [topology.REPLICATION_FACTOR_MAX],
    "Processes per machine": [config.PROCESSES_MAX],
    "Round trip": [config.ROUND_TRIP_MS_MAX],
    "Concurrent backups": [consistent_snapshots.KEPT_SNAPSHOTS_MAX],
    "backup destinations": [journals.JOURNALS_MAX],
    "Users, roles": [access.ACCESS_BYTES_MAX],
    "Quotas": [topology.QUOTAS_MAX, topology.QUOTA_PREFIX_BYTES_MAX],
    "`ringhold du`": [tree.DEPTH_MAX, tree.PREFIXES_MAX, tree.PREFIX_BYTES_MAX],
    "`du` counts": [service.RUNNING_MAX, service.RUNNING_PER_USER_MAX],
    "Remembered sign-outs": [access.ENDED_SESSIONS_MAX, access.SINGLY_ENDED_SESSIONS_MAX],
}
"""A part of a row's title, and the constants that the row must state."""


def numbers_in(cell: str) -> set[float]:
    found = re.findall(r"(\d[\d,]*)( [KM]iB| minutes| years)?", cell)
    return {int(number.replace(",", "")) * UNITS[unit] for number, unit in found}


def test_each_limit_is_listed_with_its_value() -> None:
    """Each setting of `Limits`, and the constants that a user can reach."""
    settings = {f"`{name}`": [value] for name, value in asdict(Limits()).items()}
    for what, constants in (settings | FIXED_LIMITS).items():
        cells = [maximum for title, maximum in ROWS if what in title]
        assert cells, what
        for cell in cells:
            assert set(constants) <= numbers_in(cell), what


def test_the_page_names_only_reasons_and_settings_that_exist() -> None:
    assert set(re.findall(r"`([A-Z_]{5,})`", PAGE)) <= CLASS_BY_REASON.keys()
    assert {name for title, _ in ROWS for name in re.findall(r"`(\w+_max)`", title)} <= asdict(Limits()).keys()
