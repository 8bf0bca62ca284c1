"""The machine's date and time, even while a test of the application has replaced `time.time`."""

import ctypes
import sys

# time-machine replaces the functions of `time` in place, so no reference to one keeps the real time. These are the
# interpreter's functions behind them. Indexing gives this module an object of its own, whose types it may set.
if sys.version_info >= (3, 13):
    _read_clock = ctypes.pythonapi["PyTime_Time"]

    def real_time_s() -> float:
        """The seconds since the Unix epoch."""
        time_ns = ctypes.c_int64()
        _read_clock(ctypes.byref(time_ns))
        return time_ns.value / 1e9

else:
    _read_clock = ctypes.pythonapi["_PyTime_GetSystemClock"]
    _read_clock.restype = ctypes.c_int64

    def real_time_s() -> float:
        """The seconds since the Unix epoch."""
        time_ns: int = _read_clock()
        return time_ns / 1e9
