"""A job queue with at-least-once delivery. See docs/guide/patches.md."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from ringhold import Client, Index


@dataclass
class Job:
    __indexes__ = (Index("letters_by_due", "due"),)

    to: str
    due: datetime
    attempts: int = 0


with Client() as client:
    jobs = client.collection(Job, prefix="letter/", key_type=int)
    jobs.ensure_indexes()
    jobs.set(1, Job("ann", due=datetime.now(UTC) - timedelta(seconds=5)))
    jobs.set(2, Job("bob", due=datetime.now(UTC) - timedelta(seconds=9)))
    jobs.set(3, Job("cat", due=datetime.now(UTC) + timedelta(days=1)))

    def work() -> str | None:
        now = datetime.now(UTC)
        ready = jobs.query({"due": {"$lte": now}}, order_by="due")
        job = ready.patch_first({"due": now + timedelta(minutes=1)}, add={"attempts": 1}, skip_locked=True)
        if job is None:
            return None
        done = f"sent to {job.value.to}"
        jobs.delete(job.key, if_version=job.version)
        return done

    print([work() for _ in range(3)])  # ['sent to bob', 'sent to ann', None]
