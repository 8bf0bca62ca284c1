"""Answers the coordinators of purges: starts the jobs that they ask for, and reports how far these are."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import NamedTuple

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import PurgeReply, PurgeRequest, Reply, Request
from ringhold.ring.topology import Topology, group_of_partition

from ...cluster.replication.pending import LeadershipLost, NotLeader
from ...cluster.replication.replication import Replication
from ...cluster.replication.throttle import maintenance_throttle
from ...context import NodeContext
from ...requests.watch.positions import Positions
from ...state.storage.checksums import Damaged
from ..indexes.claim_collector import ClaimCollector
from .jobs import Abandoned, Job, Obstacle
from .node_tasks import NodeTasks
from .partition_tasks import PartitionTasks
from .position import ID_BYTES, LEADER_TASKS, STAGES

ANSWER_WAIT_S = 0.5
"""How long a reply waits for its jobs to end. It is also the interval of a purge's progress."""

PURGES_MAX = 4
"""The purges that may have running jobs on a node."""

WAITS_REPORTED_MAX = 3


class JobName(NamedTuple):
    """`partition` is None for a task of the node."""

    purge_id: bytes
    stage: int
    partition: int | None


class PurgeWorker:
    """Keeps each job until it is abandoned, so that a coordinator whose reply was lost finds the result again."""

    def __init__(
        self,
        *,
        context: NodeContext,
        replication: Replication,
        claims: ClaimCollector,
        node_tasks: NodeTasks,
        watchers: Positions,
        check_ready: Callable[[], None],
    ) -> None:
        self._context = context
        self._replication = replication
        self._claims = claims
        self._node_tasks = node_tasks
        self._watchers = watchers
        self._check_ready = check_ready
        # The engine's thread does much of the work, so even a long piece counts in full.
        self._throttle = maintenance_throttle(context.clock, replication.pacer, replication.client_activity, inf)
        self._working = asyncio.Lock()
        self._jobs: dict[JobName, Job] = {}

    async def serve(self, sent: Request) -> Reply:
        """Raises Unavailable while the node has not opened its replicas, and RingholdError for an invalid request."""
        self._check_ready()
        request, topology = sent.purge, self._context.topology_store.topology
        if request.task == PurgeRequest.TASK_SURVEY:
            return Reply(purge=await self._survey())
        check_request(request, topology)
        self._jobs = {name: job for name, job in self._jobs.items() if not (job.ended.is_set() and job.is_abandoned)}
        running = {name.purge_id for name, job in self._jobs.items() if not job.ended.is_set()}
        if len(running - {request.id}) >= PURGES_MAX:
            return Reply(purge=PurgeReply(waiting_for=["other purges"]))

        jobs = {partition: self._job_for(request, partition) for partition in self._partitions_of(request)}
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_WAIT_S):
                for job in jobs.values():
                    await job.ended.wait()
        return Reply(purge=self._report(jobs))

    async def _survey(self) -> PurgeReply:
        groups, tails = self._replication.groups, self._watchers.tails
        reply = PurgeReply(
            history_changes=sum(
                groups.state_machine(each).state.history_changes for each in groups.groups_led(groups.group_ids)
            ),
            lagging_watchers=sum(
                any(group in tails and position < tails[group].start for group, position in each.positions.items())
                for each in self._watchers.watchers
            ),
        )
        try:
            await self._node_tasks.check()
        except Obstacle as obstacle:
            reply.obstacle = str(obstacle)
        return reply

    def _partitions_of(self, request: PurgeRequest) -> list[int | None]:
        if request.task not in LEADER_TASKS:
            return [None]
        leads = self._replication.groups.is_leader
        return [at for at, mark in enumerate(request.marks) if not mark and leads(group_of_partition(at))]

    def _job_for(self, request: PurgeRequest, partition: int | None) -> Job:
        name = JobName(request.id, request.stage, partition)
        if name not in self._jobs:
            self._jobs[name] = job = Job(clock=self._context.clock, throttle=self._throttle, working=self._working)
            work = partial(self._work, request, partition, job)
            self._context.supervisor.spawn_request("purge", self._run(name, job, work), partial(fail, job))
        self._jobs[name].asked_at = self._context.clock.now()
        return self._jobs[name]

    async def _run(self, name: JobName, job: Job, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except Abandoned, NotLeader, LeadershipLost:  # the next request for it begins it anew, here or elsewhere
            del self._jobs[name]
            return
        except Obstacle as obstacle:
            job.obstacle = str(obstacle)
        except Damaged:
            job.obstacle = "has a damaged row: run `ringhold scrub --all`"
        job.ended.set()

    async def _work(self, request: PurgeRequest, partition: int | None, job: Job) -> None:
        if partition is None:
            is_last = request.task == PurgeRequest.TASK_FILES
            await (self._node_tasks.rewrite_files if is_last else self._node_tasks.catch_up)(job, request.marks[:])
            return
        group = group_of_partition(partition)
        tasks = PartitionTasks(
            context=self._context, replication=self._replication, claims=self._claims, group=group, job=job
        )
        match request.task:
            case PurgeRequest.TASK_SETTLE:
                job.mark = await tasks.settle()
            case PurgeRequest.TASK_CLAIMS:
                job.mark = await tasks.collect_claims()
            case PurgeRequest.TASK_FORGET:
                job.mark = await tasks.forget()

    def _report(self, jobs: dict[int | None, Job]) -> PurgeReply:
        reply = PurgeReply(epoch=self._context.topology_store.topology.epoch)
        for partition, job in jobs.items():
            reply.obstacle = reply.obstacle or job.obstacle
            if not job.ended.is_set():
                reply.share_done = job.share_done
                if job.waiting_for and len(reply.waiting_for) < WAITS_REPORTED_MAX:
                    reply.waiting_for.append(job.waiting_for)
            elif partition is None:
                reply.is_done, reply.share_done = not job.obstacle, 1.0
            elif job.mark:
                reply.marks[partition] = job.mark
        return reply


def fail(job: Job) -> None:
    job.obstacle = "has met an unexpected error: see its log"
    job.ended.set()


def check_request(request: PurgeRequest, topology: Topology) -> None:
    """Raises RingholdError if no coordinator sends such a request."""
    is_stage = request.stage < len(STAGES) and STAGES[request.stage] == request.task
    if not is_stage or len(request.id) != ID_BYTES or len(request.marks) != topology.partitions:
        raise RingholdError("UNKNOWN_REQUEST", "the request of a purge is invalid")
