"""The directory that `--local` names. See docs/guide/local.md."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from ..errors import RingholdError
from ..views.errors import LOCAL_DIRECTORY, CommandFailed, UsageError, error_message, exit_code_of, runnable

if TYPE_CHECKING:
    from ..connecting.directories import DirectoryLease

CREATING_COMMANDS = ("set", "incr", "import", "index create", "backup restore")
"""The commands that may create a database. All others need an existing one, so that a mistyped path is an error."""


class LocalDirectory:
    """Opens the directory only when the command connects, after it has checked its arguments."""

    def __init__(self, *, path: str, may_create: bool, releases: ExitStack) -> None:
        self._path = path
        self._may_create = may_create
        self._releases = releases

    def lease(self) -> "DirectoryLease":
        """Keeps the node running until the command ends, at most. Raises CommandFailed."""
        from ..connecting.opening import lease_directory

        try:
            # An upgrade would lock out an application that still has an earlier release than this command.
            lease = lease_directory(self._path, create=self._may_create, upgrade=False)
        except RuntimeError as error:
            raise CommandFailed(str(error)) from error
        self._releases.callback(lease.release)
        return lease


@contextmanager
def local_directory(path: str, command: str) -> Iterator[LocalDirectory]:
    """Run the command in this block. Its messages and errors then suggest commands with `--local`."""
    if not path:
        raise UsageError("--local: the path of the directory is empty")
    with ExitStack() as stack:
        stack.callback(LOCAL_DIRECTORY.reset, LOCAL_DIRECTORY.set(Path(path)))
        try:
            yield LocalDirectory(path=path, may_create=command in CREATING_COMMANDS, releases=stack)
        except RingholdError as error:
            raise CommandFailed(runnable(error_message(error)), exit_code_of(error)) from error
        except CommandFailed as error:
            raise CommandFailed(runnable(str(error)), error.exit_code) from error
