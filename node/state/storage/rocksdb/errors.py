"""Converts the errors of rocksdict, which has no error types or codes, into those of an Engine."""

from collections.abc import Callable
from pathlib import Path
from types import TracebackType

from rocksdict import DbClosedError

from ..failure import StickyFailure, engine_failure


class ErrorTranslator:
    """Converts errors of rocksdict: plain `Exception`s and `OSError`s. Others are bugs and pass through."""

    def __init__(self, error_of: Callable[[Exception], Exception]) -> None:
        self._error_of = error_of

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        if isinstance(error, Exception) and (kind in {Exception, DbClosedError} or isinstance(error, OSError)):
            raise self._error_of(error) from error


class ExpectedStatus:
    """Suppresses the error of rocksdict whose message begins with `status`."""

    def __init__(self, status: str) -> None:
        self._status = status

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> bool:
        return kind is Exception and str(error).startswith(self._status)


class EngineCallGuard(ErrorTranslator):
    """Wraps every call of the engine: records its error as the failure, and rejects all calls after a failure."""

    def __init__(self, directory: Path, failure: StickyFailure) -> None:
        super().__init__(lambda error: failure.record(engine_failure(error, directory)))
        self._failure = failure

    def __enter__(self) -> None:
        self._failure.check()
