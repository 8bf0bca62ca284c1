"""All targets by their names."""

from collections.abc import Callable, Mapping
from typing import TypeAlias

from fuzz.targets import (
    client_requests,
    commands,
    configuration_files,
    credentials,
    direct_frames,
    error_statuses,
    format_1_records,
    formation_states,
    gossip_headers,
    gossip_messages,
    import_files,
    import_tables,
    index_calls,
    index_commands,
    index_derivation,
    page_tokens,
    peer_replies,
    peer_requests,
    peer_streams,
    raft_messages,
    recovery_documents,
    rest_requests,
    snapshot_chunks,
    stored_records,
    topologies,
    transaction_texts,
    watch_streams,
    watches_and_ranges,
)

Check: TypeAlias = Callable[[bytes], None]
"""Raises an error for an input that the product does not handle."""

TARGETS: Mapping[str, Check] = {
    "client_requests": client_requests.check,
    "commands": commands.check,
    "configuration_files": configuration_files.check,
    "credentials": credentials.check,
    "direct_frames": direct_frames.check,
    "error_statuses": error_statuses.check,
    "format_1_records": format_1_records.check,
    "formation_states": formation_states.check,
    "gossip_headers": gossip_headers.check,
    "gossip_messages": gossip_messages.check,
    "import_files": import_files.check,
    "import_tables": import_tables.check,
    "index_calls": index_calls.check,
    "index_commands": index_commands.check,
    "index_derivation": index_derivation.check,
    "page_tokens": page_tokens.check,
    "peer_replies": peer_replies.check,
    "peer_requests": peer_requests.check,
    "peer_streams": peer_streams.check,
    "raft_messages": raft_messages.check,
    "recovery_documents": recovery_documents.check,
    "rest_requests": rest_requests.check,
    "snapshot_chunks": snapshot_chunks.check,
    "stored_records": stored_records.check,
    "topologies": topologies.check,
    "transaction_texts": transaction_texts.check,
    "watch_streams": watch_streams.check,
    "watches_and_ranges": watches_and_ranges.check,
}
