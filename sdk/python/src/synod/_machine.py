"""What an application implements for a replicated state machine, and the errors of its replica."""

from __future__ import annotations

import inspect
import io
from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Any, BinaryIO, Protocol

from synod._errors import Reason, SynodError
from synod._reads import Entry


class Readable(Protocol):
    """A binary file, or any other object that is read like one."""

    def read(self, size: int, /) -> bytes:
        """At most `size` more bytes; none at the end."""


class Machine(ABC):
    """An application's state, and what a command does to it. It needs no locks. Its methods are synchronous; they may
    call the client, but not their own replica.

    Implement `apply`, `snapshot`, and either `restore` or `restore_from`. `digest` and `scratch` are optional."""

    @abstractmethod
    def apply(self, entry: Entry) -> Any:
        """Executes an entry, and returns its result. It must depend only on the state and the entry: no clock, no
        randomness.

        If it cannot parse the entry, it raises InvalidEntryError before it changes the state, and the entry is skipped.
        Any other exception stops the replica, so return a rejection by the application as a result. Do raise another
        exception for a well-formed command that this release does not know, since a later release may apply it."""

    @abstractmethod
    def snapshot(self) -> bytes | Readable | Iterator[bytes]:
        """The state as bytes. Nothing is applied meanwhile.

        For a large state, return a copy that later commands do not change: a binary file, or an iterator of bytes. The
        replica reads the copy on another thread while it applies commands again, and then calls its `close`, if it has
        one. A seekable file is read from its start."""

    def restore(self, state: bytes) -> None:
        """Replaces the state with what `snapshot` returned, perhaps at another replica."""
        self.restore_from(io.BytesIO(state))

    def restore_from(self, stream: BinaryIO) -> None:
        """Like `restore`, for a state that should not be in memory at once. The replica prefers this method.

        The stream is not seekable, and a failed download raises an error in its `read`. A machine that stores its state
        must therefore read to the end before it makes the new state permanent."""
        self.restore(stream.read())

    def digest(self) -> bytes | str:
        """A value that is equal for equal states, whatever the order of a dict or a set. Nothing is applied meanwhile.

        The member compares the digests of all replicas at one index, and stops a replica that has diverged. Without
        this method it can only warn."""
        raise NotImplementedError

    def scratch(self) -> Machine:
        """A new, empty machine with its own storage. A release restores its own snapshot into that machine as a test,
        and then calls its `close`, if it has one. A machine that resumes from a position is tested only with this
        method, because a test must not overwrite its storage."""
        raise NotImplementedError


class _EntryError(SynodError):
    @property
    def index(self) -> int:
        """The index of the entry."""
        return self.metadata.get("index", 0)


class InvalidEntryError(_EntryError):
    """`apply` cannot parse an entry. Every replica skips it with a warning, and its proposer gets this error."""

    def __init__(self, message: str = "not a command", *, index: int | None = None) -> None:
        super().__init__(Reason.INVALID, message, metadata=None if index is None else {"index": index})


class MachineFailedError(_EntryError):
    """A method of the machine failed at `index`, and the replica has stopped. `__cause__` is the exception."""

    def __init__(self, method: str, index: int, cause: BaseException) -> None:
        message = f"the replica has stopped: {method}() failed at index {index}: {cause!r}"
        super().__init__(Reason.UNSPECIFIED, message, metadata={"index": index})
        self.__cause__ = cause


class ResultUnknownError(_EntryError):
    """The command is in the log at `index`, but this replica has no result for it. Propose it again only with the same
    idempotency key."""

    def __init__(self, reason: Reason, index: int, why: str) -> None:
        super().__init__(reason, f"the command is in the log at index {index}, but {why}", metadata={"index": index})


class AlreadyAppliedError(ResultUnknownError):
    """The command at `index` was applied, and this replica's state includes it, but its result is no longer in memory.

    A retry gets this error again. If the machine keeps results in its state, look this one up with a local query."""

    def __init__(self, index: int) -> None:
        super().__init__(Reason.UNSPECIFIED, index, "it was already applied, and its result is gone: do not retry")


#: The methods of a machine, and the number of arguments of each.
_METHODS = {"apply": 1, "snapshot": 0, "restore": 1, "restore_from": 1, "digest": 0, "scratch": 0}


def implements(machine: object, name: str) -> bool:
    """Whether the application has defined an optional method. An attribute of that name which cannot be called like the
    method, such as the field `digest`, has another purpose."""
    method = getattr(machine, name, None)
    if not callable(method) or getattr(method, "__func__", None) is getattr(Machine, name):
        return False
    try:
        inspect.signature(method).bind(*[None] * _METHODS[name])
    except TypeError:
        return False
    except ValueError:
        # A method of an extension module may have no signature.
        return True
    return True


def validate_machine(machine: Machine) -> None:
    """Raises TypeError unless a replica can call the machine."""
    if isinstance(machine, type):
        raise TypeError(f"machine must be an instance: {machine.__name__}()")
    lazy = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    for name in _METHODS:
        if name in ("apply", "snapshot") or implements(machine, name):
            method = getattr(machine, name, None)
            if not callable(method) or any(is_lazy(method) for is_lazy in lazy):
                raise TypeError(f"machine.{name} must be a synchronous method: not async, and not a generator")
    if not implements(machine, "restore") and not implements(machine, "restore_from"):
        raise TypeError("machine must have the method restore(state) or restore_from(stream)")
