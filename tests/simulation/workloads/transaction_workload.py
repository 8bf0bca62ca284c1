"""The clients whose transactions work on lists and on accounts (P16).

Every consistent read and backup must show the correct total, and a query must find all writes of an acknowledged
transaction.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from ringhold import Compare, Get, Increment, InDoubt, KeyNotFound, Operation, Patch, RingholdError, Set
from ringhold.api.client._async.transact import AsyncTransaction
from ringhold.api.client._async.transactions import validate_reads
from ringhold.api.client._core.calls import Call
from ringhold.api.client._core.pages import Pages
from ringhold.api.client._core.read_sets import ReadSet, Records
from ringhold.api.client._core.wire import resolve_request, transaction_result_of
from ringhold.api.client.operations import branch_of, comparison_of, index_request
from ringhold.api.client.results import Record, RequestOutcome, TransactionResult
from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1.backups_pb2 import BackupRecord
from ringhold.api.proto.ringhold.v1.kv_pb2 import Comparison, TransactRequest

from ..checkers.dependency_cycles import Append, ListRead, Transaction
from ..checkers.history import Completion
from ..checkers.transaction_ledger import USERS, texts_in
from ..world.simulator import Simulator
from .backup_workload import Backup
from .stepping_client import SteppingClient
from .workload import has_reason

LIST_PREFIX = b"list/"
ACTIVE_LISTS = 5
APPENDS_PER_LIST = 16
"""Then another list takes its place, so that reads stay small."""
LARGE_READS = 160
"""Enough for positions that take two bytes. The keys repeat, which keeps such a transaction cheap."""

NUMBERS = tuple(b"account/%d" % number for number in range(4))
DOCUMENTS = tuple(b"json/%d" % number for number in range(3))
ACCOUNTS = (*NUMBERS, *DOCUMENTS)
OPENING_BALANCE = 100


def request_of(
    then: Sequence[Operation], when: Sequence[Compare | Comparison] = (), otherwise: Sequence[Operation] = ()
) -> TransactRequest:
    comparisons = [comparison_of(each) if isinstance(each, Compare) else each for each in when]
    return TransactRequest(when=comparisons, then=branch_of(then), otherwise=branch_of(otherwise))


def unchanged(key: bytes, record: Record | None) -> Compare:
    return Compare(key, exists=False) if record is None else Compare(key, version=record.version)


def elements_in(record: Record | BackupRecord | None) -> tuple[str, ...]:
    """A list is a JSON object whose names are the elements, so a patch appends without a read."""
    return () if record is None else tuple(json.loads(record.value))


class TransactionClient(SteppingClient):
    """Its methods raise RingholdError."""

    def require(self, holds: object, violation: str) -> None:
        if not holds:
            self._history.add_violation(f"{self.name}: {violation}")

    def _transaction_call(self, request: TransactRequest) -> Call[TransactionResult]:
        return self._core.transact(request, None, None, self._settings.timeout_s)

    async def _transact(self, request: TransactRequest, *expected: str) -> TransactionResult:
        return await self._call(self._transaction_call(request), *expected)

    def _check_failure(self, outcome: object, *more: type[RingholdError]) -> None:
        if not (self.has_small_patch_budget and has_reason(outcome, Reason.PATCHES_TOO_LARGE)):
            super()._check_failure(outcome, *more)

    async def _read_together(self, keys: Sequence[bytes]) -> dict[bytes, Any]:
        """The record or None of each key, at one instant."""
        return dict(zip(keys, (await self._transact(request_of([*map(Get, keys)]))).results, strict=True))


class FunctionReader:
    """One run of a read-only transaction function, with the real validation over a simulated client."""

    def __init__(self, client: TransactionClient) -> None:
        self.reads = ReadSet({}, client._core.routing)
        self.invoked = client._now
        self._client = client

    async def read(self, key: bytes) -> None:
        self.reads.add(key, await self.get(key))

    async def validate(self) -> Records | None:
        client = self._client
        return await validate_reads(self, self.reads, client._settings.timeout_s)

    async def get(self, key: bytes) -> Record | None:
        client = self._client
        with suppress(KeyNotFound):
            return await client._call(client._core.get(key, client._settings.timeout_s), Reason.KEY_NOT_FOUND)
        return None

    async def get_many(self, keys: Iterable[bytes], *, atomic: bool = False, **_: Any) -> list[Record | None]:
        if atomic:
            return list((await self._client._read_together(list(keys))).values())
        return [await self.get(key) for key in keys]

    def transact(self) -> AsyncTransaction:
        return AsyncTransaction(self._client._core, self._client._call)


@dataclass
class Lists:
    """What all clients of lists share. `keys` are all that were ever used, with their number of appends."""

    transactions: list[Transaction] = field(default_factory=list)
    keys: dict[bytes, int] = field(default_factory=dict)
    numbers: "count[int]" = field(default_factory=count)

    def active(self) -> list[bytes]:
        while len(active := [key for key, appends in self.keys.items() if appends < APPENDS_PER_LIST]) < ACTIVE_LISTS:
            self.keys[b"%b%d" % (LIST_PREFIX, len(self.keys))] = 0
        return active

    def begin(self, now: float) -> Transaction:
        self.transactions.append(transaction := Transaction(f"T{next(self.numbers)}", [], now))
        return transaction

    def append(self, transaction: Transaction, key: bytes) -> str:
        """Add a step, and return its element, which names the transaction."""
        self.keys[key] = self.keys.get(key, 0) + 1
        element = f"{transaction.name}.{len(transaction.steps)}"
        transaction.steps.append(Append(key, element))
        return element

    def add_reads(self, records: Mapping[bytes, Any], invoked: float, returned: float) -> None:
        transaction = self.begin(invoked)
        transaction.steps = [ListRead(key, elements_in(record)) for key, record in records.items()]
        transaction.completion, transaction.returned = Completion.OK, returned

    def add_backup(self, backup: Backup) -> Sequence[str]:
        """A backup is like a transaction that reads everything (P17). It is judged with the others, at the end."""
        self.add_reads({key: backup.records.get(key) for key in self.keys}, backup.invoked, backup.returned)
        return ()


@dataclass
class SentRequest:
    """A request that changes lists. `result` is the first one that its client has got."""

    request: TransactRequest
    transaction: Transaction
    result: TransactionResult | None = None


class ListClient(TransactionClient):
    """Appends to lists and reads them in every way. dependency_cycles.py judges what it has seen."""

    def __init__(self, name: str, simulator: Simulator, lists: Lists) -> None:
        super().__init__(name, simulator)
        self._lists = lists
        self._sent: list[SentRequest] = []

    async def step(self) -> None:
        rng, keys, chance = self._rng, self._lists.active(), self._rng.random()
        some = rng.sample(keys, rng.randint(2, 3))
        if chance < 0.25:
            await self.append([*some, *some[: rng.randint(0, 1)]], self._draw_reads(keys, is_large=chance < 0.02))
        elif chance < 0.40:  # write skew, and lost updates
            records = await self.read(some)
            await self.append_if_unchanged(records, rng.sample(keys if rng.random() < 0.3 else some, rng.randint(1, 2)))
        elif chance < 0.50:  # with the single appends, long forks
            await self.read(keys)
        elif chance < 0.65:
            await self.append_alone(some[0])
        elif chance < 0.70:
            await self.append_alone(some[0], (await self.get(some[0]),))
        elif chance < 0.78:
            reader = FunctionReader(self)
            for key in some:
                await reader.read(key)
            await self.commit_reads(reader)
        elif chance < 0.88 or not self._sent:
            for key in some:
                await self.get(key)
        else:
            await rng.choice([self.retry, self.resolve])(rng.choice(self._sent[-4:]))

    def _draw_reads(self, keys: Sequence[bytes], *, is_large: bool) -> list[bytes]:
        if is_large:
            self._trace.count("large transaction")
            return self._rng.choices(keys, k=LARGE_READS)
        return self._rng.sample(keys, self._rng.randint(0, 2))

    async def get(self, key: bytes) -> Record | None:
        invoked, record = self._now, None
        with suppress(KeyNotFound):
            record = await self._call(self._core.get(key, self._settings.timeout_s), Reason.KEY_NOT_FOUND)
        self._lists.add_reads({key: record}, invoked, self._now)
        return record

    async def read(self, keys: Sequence[bytes]) -> dict[bytes, Record | None]:
        invoked, records = self._now, await self._read_together(keys)
        self._lists.add_reads(records, invoked, self._now)
        return records

    async def commit_reads(self, reader: FunctionReader) -> None:
        """After a conflict, the function would read the snapshot."""
        snapshot = await reader.validate()
        self._trace.count("reads validated" if snapshot is None else "reads outdated")
        self._lists.add_reads(reader.reads.read if snapshot is None else snapshot, reader.invoked, self._now)

    async def append_alone(self, key: bytes, read: tuple[Record | None] | None = None) -> None:
        """Without a transaction: by a patch, or by a Set of a record that was read."""
        transaction = self._lists.begin(self._now)
        if read is None:
            mutation = self._appending(transaction, key, {})
        else:
            transaction.steps.append(ListRead(key, elements_in(read[0])))
            value = self._appending(transaction, key, {key: read[0]}).value
            mutation = Set(key, value, if_version=read[0] and read[0].version, if_absent=read[0] is None)
        try:
            await self._mutate_key(mutation, Reason.CONDITION_NOT_MET)
        except RingholdError as error:
            if not isinstance(error, InDoubt):
                self._complete(transaction, Completion.FAIL)
            raise
        self._complete(transaction, Completion.OK)

    async def append(self, appended: Sequence[bytes], read: Sequence[bytes] = ()) -> None:
        """One transaction without comparisons. Its home is the partition of the first appended key."""
        transaction = self._lists.begin(self._now)
        operations = [self._appending(transaction, key, {}) for key in appended]
        for key in read:
            operations.insert(self._rng.randint(0, len(operations)), Get(key))
        await self._send_new(SentRequest(request_of(operations), transaction))

    async def append_if_unchanged(self, records: Mapping[bytes, Record | None], appended: Sequence[bytes]) -> None:
        """If one of the records has changed, the transaction reads them again."""
        transaction = self._lists.begin(self._now)
        transaction.steps += [ListRead(key, elements_in(record)) for key, record in records.items()]
        operations = [self._appending(transaction, key, records) for key in appended]
        request = request_of(operations, [unchanged(*each) for each in records.items()], [*map(Get, records)])
        await self._send_new(SentRequest(request, transaction))

    def _appending(self, transaction: Transaction, key: bytes, known: Mapping[bytes, Record | None]) -> Any:
        element = self._lists.append(transaction, key)
        self._history.other_keys.add(key)
        if key in known:
            return Set(key, json.dumps(dict.fromkeys([*elements_in(known[key]), element], 0)))
        return Patch(key, {element: 0}, upsert=True, literal_names=True)

    async def _send_new(self, sent: SentRequest) -> None:
        try:
            self._learn(sent, await self._send_first(sent.request))
        except InDoubt:
            self._trace.count("outcome unknown")
            if not sent.request.anchor:
                raise
            self._sent.append(sent)
            await self._rng.choice([self.retry, self.resolve])(sent)
        except RingholdError:
            self._complete(sent.transaction, Completion.FAIL)
            raise
        else:
            self._sent += [sent] if sent.request.anchor else []

    async def _send_first(self, request: TransactRequest) -> TransactionResult:
        """Gives the request its id and its anchor, unless it is sent as by a simple client: once, to any node."""
        if self._settings.may_fail and self._rng.random() < 0.2:
            self._record_start("transact plainly", b"")
            try:
                answer = await self._network.call(self._rng.choice(self.endpoints), request, self._settings.timeout_s)
            except RingholdError as error:
                self._check_failure(error, InDoubt)
                raise
            return transaction_result_of(request, answer)
        call = self._transaction_call(request)
        try:
            return await self._call(call)
        finally:
            request.request_id, request.anchor = call._retries.request_id, call._retries.anchor or 0

    async def retry(self, sent: SentRequest) -> None:
        """It has the first result, and no second effect."""
        request = sent.request
        call = self._core.transact(request, request.request_id, request.anchor, self._settings.timeout_s)
        try:
            self._learn(sent, await self._call(call, Reason.REQUEST_ABORTED, Reason.REQUEST_EXPIRED, Reason.IN_DOUBT))
        except RingholdError as error:
            if error.reason in (Reason.REQUEST_ABORTED, Reason.READ_ONLY):
                self._complete(sent.transaction, Completion.FAIL)
            raise
        self._trace.count("transaction retried")

    async def resolve(self, sent: SentRequest) -> None:
        request = sent.request
        home = next(step.key for step in sent.transaction.steps if isinstance(step, Append))
        asked = resolve_request(None, request.request_id, request.anchor, home)
        resolution = await self._call(self._core.resolve(asked, self._settings.timeout_s))
        self._trace.count(f"transaction resolved: {resolution.outcome.value}")
        if resolution.outcome is not RequestOutcome.UNKNOWN:
            self._complete(sent.transaction, Completion.OK if resolution.succeeded else Completion.FAIL)
        if resolution.results and sent.result is not None:
            pairs = zip(resolution.results, sent.result.results, strict=True)
            is_same = all(resolved.version == first for resolved, first in pairs if isinstance(first, int))
            self.require(is_same, f"{sent.result} was resolved as {resolution}")

    def _learn(self, sent: SentRequest, result: TransactionResult) -> None:
        request, transaction = sent.request, sent.transaction
        if sent.result is not None:
            self.require(result == sent.result, f"{sent.result} was repeated as {result}")
            return
        sent.result = result
        self._trace.count("transaction committed" if result.succeeded else "comparison failed")
        self._complete(transaction, Completion.OK if result.succeeded else Completion.FAIL)
        if not result.succeeded:
            records = {each.get.key: found for each, found in zip(request.otherwise, result.results, strict=True)}
            self._lists.add_reads(records, transaction.invoked, self._now)
            return
        for position, (operation, found) in enumerate(zip(request.then, result.results, strict=True)):
            if operation.HasField("get"):
                transaction.steps.insert(position, ListRead(operation.get.key, elements_in(found)))

    def _complete(self, transaction: Transaction, completion: Completion) -> None:
        self.require(transaction.completion in (Completion.INFO, completion), f"{transaction} is now {completion}")
        transaction.completion, transaction.returned = completion, min(transaction.returned, self._now)


def wrong_balances(records: Mapping[bytes, Any]) -> list[int] | None:
    """The balances, if money was created or lost, or an account is overdrawn."""
    balances = [int(records[key].value) for key in NUMBERS]
    balances += [json.loads(records[key].value)["balance"] for key in DOCUMENTS]
    return balances if sum(balances) != OPENING_BALANCE * len(ACCOUNTS) or min(balances) < 0 else None


def adding(account: bytes, amount: int, **condition: bool) -> Increment | Patch:
    if account in NUMBERS:
        return Increment(account, amount, **condition)
    return Patch(account, add={"balance": amount}, **condition)


class Banker(TransactionClient):
    """Moves money between numbers and fields, and uses a lease that expires meanwhile."""

    _transfers = _receipts = 0

    async def step(self) -> None:
        rng, chance = self._rng, self._rng.random()
        if chance < 0.6:
            await self.transfer(*rng.sample(ACCOUNTS, 2), rng.randint(1, OPENING_BALANCE))
        elif chance < 0.68:
            await self._transfer_to_nobody(*rng.sample(ACCOUNTS, 2))
        elif chance < 0.85:
            await self.audit()
        else:
            await self.use_lease(rng.choice([0.02, 0.05, 0.2]))

    async def open_accounts(self) -> None:
        self._history.other_keys.update(ACCOUNTS)
        numbers = [Set(key, b"%d" % OPENING_BALANCE) for key in NUMBERS]
        await self._transact(
            request_of([*numbers, *(Set(key, b'{"balance": %d}' % OPENING_BALANCE) for key in DOCUMENTS)])
        )

    async def audit(self) -> None:
        balances = wrong_balances(await self._read_together(ACCOUNTS))
        self.require(not balances, f"the balances are {balances}")
        self._trace.count("total checked")

    async def transfer(self, source: bytes, target: bytes, amount: int) -> None:
        """It also writes two receipts, which a query must find as soon as it is acknowledged (P4)."""
        self._transfers += 1
        keys = [b"receipt/%b/%d" % (self.name.encode(), self._receipts + number) for number in range(2)]
        self._history.other_keys.update(keys)
        tag, path = f"{self.name} {self._transfers}", "balance" if source in DOCUMENTS else ""
        relation = {"field": path, "operator": "OPERATOR_GREATER_OR_EQUAL", "operand": str(amount)}
        then = [adding(source, -amount), adding(target, amount), *(Set(key, b"", {"receipt": tag}) for key in keys)]
        try:
            result = await self._transact(request_of(then, [Comparison(key=source, relation=relation)]))
        except InDoubt:
            self._receipts += len(keys)  # it may still replace later ones
            raise
        self._trace.count("transfer" if result.succeeded else "transfer refused")
        pages = Pages(query=index_request("receipt", tag, None, None, None), page_size=10, with_records=False)
        found, expected = [], [Reason.INCOMPLETE] * self._settings.may_fail
        while call := self._core.page(pages, self._settings.timeout_s):
            found += [match.key for match in await self._call(call, *expected)]
        self.require(found == sorted(keys) * result.succeeded, f"after {result} a query finds the receipts {found}")

    async def _transfer_to_nobody(self, source: bytes, target: bytes) -> None:
        """The credit is refused, so the debit has no effect."""
        request = request_of([adding(source, -1), adding(target, 1, if_absent=True)])
        result = await self._transact(request, Reason.CONDITION_NOT_MET)
        self.require(False, f"a transfer whose condition is not met has the result {result}")

    async def use_lease(self, ttl_s: float) -> None:
        """A record that a transaction has compared is still there when its branch runs."""
        lease, counter = b"lease/" + self.name.encode(), b"uses/" + self.name.encode()
        self._history.other_keys.update((lease, counter))
        version = await self._mutate_key(Set(lease, b"7", ttl=ttl_s))
        counting = [Increment(lease)] * self._rng.randint(0, 1)
        request = request_of([Increment(counter), Get(lease), *counting], [Compare(lease, version=version)])
        result = await self._transact(request)
        self._trace.count("lease used" if result.succeeded else "lease expired")
        if result.succeeded:
            _, found, *counted = result.results
            is_live = found is not None and found.version == version and counted == [8] * len(counting)
            self.require(is_live, f"the lease has expired within {result}")


def check_balances(backup: Backup) -> Iterator[str]:
    if balances := wrong_balances(backup.records):
        yield f"a backup has the balances {balances}"


def addresses_in(records: Mapping[bytes, Any]) -> dict[bytes, str]:
    """Those of the users that have one."""
    fields = {key: texts_in(records[key].value) for key in USERS if key in records}
    return {key: texts["email"] for key, texts in fields.items() if "email" in texts}


def check_addresses(backup: Backup) -> Iterator[str]:
    addresses = list(addresses_in(backup.records).values())
    if len(set(addresses)) < len(addresses):
        yield f"a backup has the addresses {addresses}"
