"""The errors that end a benchmark, one run of it, or one call."""


class BenchmarkFailed(Exception):
    """The benchmark could not run. The message is shown to the user."""


class InvalidRun(Exception):
    """A run says nothing about the servers: the load generator was the bottleneck, or a request failed."""


class CallFailed(Exception):
    """Another system has failed a call. A steady load counts it and goes on, as for a RingholdError."""
