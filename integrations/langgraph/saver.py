"""LangGraph's interface of a checkpointer, over the records of checkpoint_records.py."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from itertools import islice
from secrets import token_hex
from typing import Any

import msgspec
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    ChannelVersions,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
    DeltaChannelHistory,
    PendingWrite,
    get_checkpoint_id,
    get_checkpoint_metadata,
    writes_sort_key,
)
from langgraph.checkpoint.serde.base import SerializerProtocol

from ...api.client import Client
from .checkpoint_records import Address, CheckpointRecords, Envelope, SavedCheckpoint
from .filters import field_of
from .plain_values import plain_value

Serialized = tuple[str, bytes]
"""What LangGraph's serializer makes of an object: the name of a format, and bytes."""

TaskWrites = dict[int, tuple[str, str, Serialized]]
"""The content of a task's record: the path of the task, the channel and the value, by the number of each write."""

TRIGGER_CHANNELS = ("__start__", "__pregel_tasks", "branch:to:", "join:")
"""How the names of LangGraph's own channels begin. They start tasks, are often empty, and are never replayed."""


class RingholdSaver(BaseCheckpointSaver[str]):
    """Keeps the checkpoints of graphs under `prefix`. It serves `invoke` and `ainvoke`, and never closes `client`.

    The coroutines run in the loop's default executor, where serializing a large state does not block the loop.
    """

    def __init__(
        self, client: Client, /, *, prefix: str = "langgraph/checkpoints/", serde: SerializerProtocol | None = None
    ) -> None:
        if not isinstance(client, Client):
            raise TypeError(f"client must be a Client, also for asyncio, not {type(client).__name__}")
        super().__init__(serde=serde)
        self._records = CheckpointRecords(client, prefix)

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Returns the checkpoint with the id in `config`, or without one the latest of its thread and namespace."""
        while (saved := self._saved(config)) is not None:
            if (found := self._tuple_of(saved)) is not None:  # otherwise it was deleted between two reads
                return found
        return None

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """Returns the checkpoints whose metadata have the values in `filter`, the newest first."""
        selection = config.get("configurable", {}) if config else {}
        thread, namespace = selection.get("thread_id"), selection.get("checkpoint_ns")
        only, before_id = selection.get("checkpoint_id"), (get_checkpoint_id(before) or None) if before else None

        def is_selected(address: Address) -> bool:
            is_early = before_id is None or address.id < before_id
            return is_early and namespace in (None, address.namespace) and (not only or only == address.id)

        def is_match(metadata: CheckpointMetadata) -> bool:
            return all(field_of(metadata, path) == value for path, value in (filter or {}).items())

        if config and only and thread is not None and namespace is not None:
            candidates = iter([saved] if (saved := self._saved(config)) else [])
        else:
            candidates = self._records.newest_first(None if thread is None else str(thread), namespace, before_id)
        tuples = (self._tuple_of(saved) for saved in candidates if is_selected(saved.head.address))
        matches = (each for each in tuples if each is not None and is_match(each.metadata))
        return islice(matches, None if limit is None else max(0, limit))

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Stores a checkpoint with the values of all its channels, as a child of the checkpoint in `config`."""
        address = Address(*scope_of(config), checkpoint["id"])
        metadata = get_checkpoint_metadata(config, metadata)
        run = metadata.get("run_id")
        head = Envelope(address, parent=get_checkpoint_id(config) or None, run=str(run) if run else None)
        content = self.serde.dumps_typed(checkpoint), self.serde.dumps_typed(metadata)
        self._records.write(head, msgspec.msgpack.encode(content))
        return config_of(address)

    def put_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        """Stores all writes of a task or none. Those that it has stored before stay, except errors and interrupts."""
        new: TaskWrites = {
            WRITES_IDX_MAP.get(channel, number): (task_path, channel, self.serde.dumps_typed(value))
            for number, (channel, value) in enumerate(writes)
        }

        def merged(content: bytes | None) -> bytes:
            old = {} if content is None else msgspec.msgpack.decode(content, type=TaskWrites)
            # LangGraph gives errors and interrupts negative numbers.
            accepted = {n: write for n, write in new.items() if n < 0 or n not in old}
            return msgspec.msgpack.encode(old | accepted, enc_hook=plain_value)

        if new:
            address = Address(*scope_of(config), config["configurable"]["checkpoint_id"])
            self._records.change(Envelope(address, task=task_id), merged)

    def delete_thread(self, thread_id: str) -> None:
        """Deletes the checkpoints of a thread. After an error, call it again."""
        self._records.delete_thread(str(thread_id))

    def delete_for_runs(self, run_ids: Sequence[str]) -> None:
        """Deletes the checkpoints that have one of these as the `run_id` of their metadata."""
        for run in id_strings("run_ids", run_ids):
            self._records.delete_run(run)

    def copy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        """Copies the checkpoints of a thread, the oldest first. After an error, call it again."""
        for saved in self._records.oldest_first(str(source_thread_id)):
            address = msgspec.structs.replace(saved.head.address, thread=str(target_thread_id))
            for envelope in (*saved.tasks, saved.head):
                if (content := self._records.content_of(envelope)) is None:
                    break
                self._records.write(msgspec.structs.replace(envelope, address=address), content)

    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        """Deletes all checkpoints of threads with "delete", or with "keep_latest" those that are no longer needed.

        Needed are the latest one of each namespace, and those since the last snapshot of each DeltaChannel.
        """
        if strategy not in {"keep_latest", "delete"}:
            raise ValueError(f'strategy is "keep_latest" or "delete", not {strategy!r}')
        for thread in id_strings("thread_ids", thread_ids):
            if strategy == "delete":
                self._records.delete_thread(thread)
                continue
            for saved in self._records.latest_of_namespaces(thread):
                self._records.delete_before(self._oldest_needed(saved))

    def get_delta_channel_history(
        self, *, config: RunnableConfig, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        """Returns what LangGraph's own method does, but reads the ancestors by pages instead of one by one."""
        histories: dict[str, DeltaChannelHistory] = {channel: {"writes": []} for channel in channels}
        saved = self._saved(config) if channels else None
        for ancestor, unseeded in self._back_to_seeds(saved, set(channels)) if saved else ():
            for write in reversed(ancestor.pending_writes or ()):
                if write[1] in unseeded:
                    histories[write[1]]["writes"].append(write)
            for channel in unseeded & ancestor.checkpoint["channel_values"].keys():
                histories[channel]["seed"] = ancestor.checkpoint["channel_values"][channel]
        for history in histories.values():
            history["writes"].reverse()
        return histories

    def get_next_version(self, current: str | None, channel: None) -> str:
        """Returns a version in the form of LangGraph's own checkpointers, so that threads can move between them."""
        return f"{int(str(current or 0).partition('.')[0]) + 1:032}.{token_hex(8)}"

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return await asyncio.to_thread(self.get_tuple, config)

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        found = await asyncio.to_thread(self.list, config, filter=filter, before=before, limit=limit)
        while (each := await asyncio.to_thread(next, found, None)) is not None:
            yield each

    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        return await asyncio.to_thread(self.put, config, checkpoint, metadata, new_versions)

    async def aput_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        await asyncio.to_thread(self.put_writes, config, writes, task_id, task_path)

    async def adelete_thread(self, thread_id: str) -> None:
        await asyncio.to_thread(self.delete_thread, thread_id)

    async def adelete_for_runs(self, run_ids: Sequence[str]) -> None:
        await asyncio.to_thread(self.delete_for_runs, run_ids)

    async def acopy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        await asyncio.to_thread(self.copy_thread, source_thread_id, target_thread_id)

    async def aprune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        await asyncio.to_thread(self.prune, thread_ids, strategy=strategy)

    async def aget_delta_channel_history(
        self, *, config: RunnableConfig, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        return await asyncio.to_thread(self.get_delta_channel_history, config=config, channels=channels)

    def _saved(self, config: RunnableConfig) -> SavedCheckpoint | None:
        if checkpoint_id := get_checkpoint_id(config):
            return self._records.get(Address(*scope_of(config), checkpoint_id))
        return self._records.latest(*scope_of(config))

    def _tuple_of(self, saved: SavedCheckpoint) -> CheckpointTuple | None:
        """Loads a checkpoint with its writes. Returns None if it has been deleted since it was found."""
        head, writes = saved.head, dict[tuple[str, str, int], PendingWrite]()
        if (content := self._records.content_of(head)) is None:
            return None
        checkpoint, metadata = msgspec.msgpack.decode(content, type=tuple[Serialized, Serialized])
        for envelope in saved.tasks:
            if (content := self._records.content_of(envelope)) is None:
                return None
            task = envelope.task or ""
            for number, (path, channel, value) in msgspec.msgpack.decode(content, type=TaskWrites).items():
                writes[writes_sort_key(path, task, number)] = task, channel, self.serde.loads_typed(value)
        return CheckpointTuple(
            config=config_of(head.address),
            checkpoint=self.serde.loads_typed(checkpoint),
            metadata=self.serde.loads_typed(metadata),
            parent_config=config_of(msgspec.structs.replace(head.address, id=head.parent)) if head.parent else None,
            pending_writes=[writes[order] for order in sorted(writes)],
        )

    def _back_to_seeds(self, saved: SavedCheckpoint, channels: set[str]) -> Iterator[tuple[CheckpointTuple, set[str]]]:
        """The ancestors until each channel has had a value, each with the channels that no later one has a value of."""
        ancestors = map(self._tuple_of, self._records.ancestors(saved.head))
        while channels and (ancestor := next(ancestors, None)) is not None:
            yield ancestor, channels
            channels = channels - ancestor.checkpoint["channel_values"].keys()

    def _oldest_needed(self, saved: SavedCheckpoint) -> Address:
        """The oldest ancestor to keep. LangGraph rebuilds a DeltaChannel by replaying the writes since its snapshot."""
        latest = self._tuple_of(saved)
        deltas = set() if latest is None else replayed_channels(latest)
        needed = [saved.head.address.id, *(each.checkpoint["id"] for each, _ in self._back_to_seeds(saved, deltas))]
        return msgspec.structs.replace(saved.head.address, id=min(needed))


def replayed_channels(latest: CheckpointTuple) -> set[str]:
    """The channels that LangGraph may rebuild from the ancestors of a checkpoint. Only a graph knows their kinds.

    The steps of a run count all DeltaChannels in their metadata. Other checkpoints, such as those of `update_state`,
    can omit the counters. Then any channel of the application that has no value may be one.
    """
    without_value = latest.checkpoint["channel_versions"].keys() - latest.checkpoint["channel_values"].keys()
    if latest.metadata.get("source") == "loop":
        return without_value.intersection(latest.metadata.get("counters_since_delta_snapshot") or ())
    return {each for each in without_value if not each.startswith(TRIGGER_CHANNELS)}


def scope_of(config: RunnableConfig) -> tuple[str, str]:
    """The thread and the namespace. Applications also name threads by numbers and UUIDs."""
    return str(config["configurable"]["thread_id"]), config["configurable"].get("checkpoint_ns") or ""


def config_of(address: Address) -> RunnableConfig:
    names = {"thread_id": address.thread, "checkpoint_ns": address.namespace, "checkpoint_id": address.id}
    return {"configurable": names}


def id_strings(name: str, ids: Sequence[str]) -> list[str]:
    """Converts ids to strings. It refuses a single string, which would be taken for a sequence of letters."""
    if isinstance(ids, str):
        raise TypeError(f"{name} must be a list of ids, not a str")
    return [str(each) for each in ids]
