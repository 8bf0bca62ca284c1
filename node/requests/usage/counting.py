"""Counts the records under a tree of prefixes, by asking for pages of the partitions that are furthest behind."""

from collections.abc import Callable, Mapping, Sequence
from heapq import heappop, heappush
from typing import NamedTuple

from ringhold.api.errors import DataLoss
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request, UsagePage, UsageRequest
from ringhold.api.proto.ringhold.v1.usage_pb2 import PrefixUsage

from ...base.runtime.event_loop import next_slice
from ..router.router import Router
from ..router.scatter import Question, Refusals, ask_leaders
from .pages import GROUPS_PER_REQUEST_MAX, PAGE_ROWS_MAX
from .tree import Levels, PrefixTree

PAGES_BYTES_MAX = 4 * MIB
"""The prefixes in one page of every partition."""

OPEN_BYTES_MAX = 2 * PAGES_BYTES_MAX
"""With more open prefixes, only the partition that is furthest behind is read. So each adds at most one more page."""

ROUND_S_MAX = 5.0
"""After this time a round that lacks answers begins again."""

NUMBERS_PER_PREFIX = 3


class TreeSpec(NamedTuple):
    """What is counted. `scopes` are the prefixes under the root that the user may read, ascending and disjoint."""

    root: bytes
    scopes: tuple[bytes, ...]
    separators: bytes
    depth: int
    limit: int
    groups: tuple[int, ...]


class TreeCount:
    """One count of a tree. `records` is the number counted so far. Raises InvalidRequest."""

    def __init__(self, *, spec: TreeSpec, router: Router) -> None:
        self.spec = spec
        self.records = 0
        self._router = router
        self._levels = Levels(root=spec.root, separators=spec.separators, depth=spec.depth)
        self._round: PageRound | None = None

    @property
    def missing(self) -> Sequence[int]:
        """The groups that hold the count up, because an attempt has failed."""
        return () if self._round is None else sorted(self._round.failed)

    async def run(self, is_wanted: Callable[[], bool]) -> PrefixUsage | None:
        """The tree, or None once it is not wanted. Waits for missing partitions. Raises DataLoss."""
        tree = PrefixTree(self._levels, self.spec.limit)
        for scope in self.spec.scopes:
            positions = [(scope, group) for group in self.spec.groups]  # sorted, and so a heap
            while positions:
                wanted = GROUPS_PER_REQUEST_MAX if tree.open_bytes < OPEN_BYTES_MAX else 1
                behind = [heappop(positions) for _ in range(min(wanted, len(positions)))]
                pages = await self._next_pages(scope, {group: start for start, group in behind}, is_wanted)
                if pages is None:
                    return None
                for page in pages:
                    await next_slice()
                    self._add(page, tree)
                    if page.next_key:
                        heappush(positions, (page.next_key, page.group))
                while tree.close(positions[0][0] if positions else scope, PAGE_ROWS_MAX):
                    await next_slice()
        while tree.close(None, PAGE_ROWS_MAX):
            await next_slice()
        tree.root.fill(root := PrefixUsage())
        return root

    async def _next_pages(
        self, scope: bytes, starts: Mapping[int, bytes], is_wanted: Callable[[], bool]
    ) -> Sequence[UsagePage] | None:
        spec = self.spec
        template = UsageRequest(
            root=spec.root,
            scope=scope,
            separators=spec.separators,
            depth=spec.depth,
            prefix_bytes_max=PAGES_BYTES_MAX // len(spec.groups),
        )
        self._round = PageRound(router=self._router, template=template, starts=starts)
        missing = list(starts)
        while missing:
            if not is_wanted():
                return None
            until = self._router.clock.now() + ROUND_S_MAX
            missing = await ask_leaders(self._round, missing, deadline=until + ROUND_S_MAX, retry_until=until)
        return self._round.answers

    def _add(self, page: UsagePage, tree: PrefixTree) -> None:
        numbers = iter(page.totals)  # three for each prefix, which `zip` takes in turn
        for prefix, records, record_bytes, index_bytes in zip(page.prefixes, numbers, numbers, numbers, strict=True):
            tree.totals_of(prefix).add(records, record_bytes, index_bytes)
            self.records += records


class PageRound(Question):
    """Asks for one page of each group, from its key in `starts`. `failed` has the groups whose last attempt failed."""

    def __init__(self, *, router: Router, template: UsageRequest, starts: Mapping[int, bytes]) -> None:
        super().__init__(router)
        self.answers: list[UsagePage] = []
        self.failed: set[int] = set()
        self._template = template
        self._starts = starts

    def request(self, groups: Sequence[int]) -> Request:
        request = Request(usage=self._template)
        request.usage.groups.extend(groups)
        request.usage.starts.extend([self._starts[group] for group in groups])
        return request

    def fail(self, _node: str, groups: Sequence[int], error: Exception, /) -> Refusals:
        if isinstance(error, DataLoss):
            raise error
        self.failed.update(groups)
        return dict.fromkeys(groups)

    def take(self, _node: str, groups: Sequence[int], reply: Reply, /) -> Refusals:
        usage = reply.usage
        refusals: dict[int, str | None] = dict.fromkeys(groups)
        refusals.update((group, hint) for group, hint in zip(groups, usage.leader_hints, strict=False) if hint)
        for page in usage.pages:
            if page.group in refusals and self._is_valid(page):
                del refusals[page.group]
                self.answers.append(page)
        self.failed.difference_update(groups)
        self.failed.update(refusals)
        return refusals

    def _is_valid(self, page: UsagePage) -> bool:
        """Whether a page advances, without which the count would never end, and has only prefixes of the tree (P11)."""
        root = self._template.root
        advances = not page.next_key or page.next_key > self._starts[page.group]
        has_all_numbers = len(page.totals) == NUMBERS_PER_PREFIX * len(page.prefixes)
        return advances and has_all_numbers and all(prefix.startswith(root) for prefix in page.prefixes)
