"""Asks the kernel whether a thread has read from a disk. A slow read may just have waited for the CPU."""

import resource

_THREAD: int | None = getattr(resource, "RUSAGE_THREAD", None)


def disk_reads_of_thread() -> int | None:
    """See `Engine.disk_reads`. Only Linux counts by thread, and not in every sandbox or on every file system."""
    if _THREAD is None:
        return None
    usage = resource.getrusage(_THREAD)
    # This thread has written files when it opened the engine, so no written block means that nothing is counted.
    return usage.ru_inblock + usage.ru_majflt if usage.ru_oublock else None
