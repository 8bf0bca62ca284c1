"""A single key modelled as a register with versions."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class RegisterWrite:
    """A write. One that is not `certain` may not have been applied. `version` None: unknown, but above the last one."""

    value: bytes | None
    version: int | None
    certain: bool
    invoked: float
    returned: float


@dataclass(frozen=True, slots=True)
class RegisterRead:
    """A read that returned `value` at `version`, or None if there was no record."""

    value: bytes | None
    version: int
    invoked: float
    returned: float


@dataclass(frozen=True, slots=True)
class Register:
    """The state after some writes. After a write of unknown version, `version` is a lower bound."""

    value: bytes | None = None
    version: int = 0

    def after(self, write: RegisterWrite) -> "Register | None":
        """The state after a write; None if the write is not possible in this state."""
        if write.value is None and self.value is None:
            return None  # a Delete with a version deleted a record
        if write.version is None:
            return Register(write.value, self.version + 1)
        return Register(write.value, write.version) if write.version > self.version else None

    def allows(self, read: RegisterRead) -> bool:
        return read.value == self.value and (read.value is None or read.version == self.version)
