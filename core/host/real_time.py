"""The machine's date and time, even while a test of the application has replaced `time.time`."""

import ctypes

# time-machine replaces the functions of `time` in place, so no reference to one keeps the real time. This is the
# interpreter's function behind them.
_read_clock = ctypes.pythonapi["PyTime_Time"]


def real_time_s() -> float:
    """The seconds since the Unix epoch."""
    time_ns = ctypes.c_int64()
    _read_clock(ctypes.byref(time_ns))
    return time_ns.value / 1e9
