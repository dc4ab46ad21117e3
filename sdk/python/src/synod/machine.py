"""A replicated state machine: you write what a command does, and every replica applies the commands in the same order.

    class Store(Machine):
        def apply(self, entry): ...  # executes a command, and returns its result
        def snapshot(self): ...  # the state as bytes
        def restore(self, state): ...  # replaces the state with a snapshot
        def digest(self): ...  # optional: equal for equal states, so that the member can compare the replicas

    with synod.Client() as log, Replica(log, Store()) as store:
        print(store.propose("a command"))

Start a `Replica` of your `Machine` in each process.
"""

from __future__ import annotations

import inspect
import secrets
import socket
import time
from collections.abc import Callable, Collection, Sequence
from datetime import datetime, timedelta
from typing import Any, Unpack

from synod import _validate
from synod._append_request import AppendOptions, Payload
from synod._client import Client
from synod._errors import Reason, SynodError, closed
from synod._follower import Follower
from synod._instructions import Executor
from synod._machine import (
    AlreadyAppliedError,
    InvalidEntryError,
    Machine,
    MachineFailedError,
    Readable,
    ResultUnknownError,
    validate_machine,
)
from synod._machine_service import MachineService
from synod._proposals import Proposals
from synod._query import Query, encode_query
from synod._release import default_release
from synod._replica_state import ReplicaState, ReplicaStatus
from synod._stream import deadline_of, time_left
from synod.v1 import machines_pb2

__all__ = [
    "AlreadyAppliedError",
    "InvalidEntryError",
    "Machine",
    "MachineFailedError",
    "Readable",
    "Replica",
    "ReplicaStatus",
    "ResultUnknownError",
]

#: The most bytes of a release.
_MAX_RELEASE = 64


class Replica[M: Machine]:
    """A machine that follows the log. The member tells it what to restore, apply, compare and save.

    The constructor restores the newest checkpoint that the machine can read, and returns without waiting for the entries
    after it: see `wait_until_current`. It fails if nothing happens for `timeout` seconds, by default the client's. If the
    log has no checkpoint, the machine's snapshot becomes the first one, so that retention trims no entry that the state
    needs. For a new log, also one that was restored, pass a machine in its initial state. Different machines on one log,
    with the same grant or none, each need their own `checkpoint_name`: see `synod.Checkpoints.named`.

    With `query`, only its matches are commands, and it needs a `checkpoint_name`. A release may add to the query. The
    machine also gets the deletions and erasures in the categories that its commands' tags have used, and in the
    categories `tombstones`.

    A machine that stores its state passes `position`: the log id, and the last entry that it has applied. The replica
    continues after that entry, and restores a checkpoint only if the log no longer has the later ones. The constructor
    raises OTHER_LOG if the position is of another log, or beyond this log's end. With `position_time`, the time of that
    entry, it also detects a log that was rolled back and has since grown past the position.

    One replica saves a checkpoint after `checkpoint_every` commands, and after `checkpoint_interval` seconds if there was
    any; None turns either off.

    `release` identifies the application's code in 1 to 64 bytes. By default it is $SYNOD_RELEASE, or else a hash of the
    source files of the machine's classes. Each release must show that it can restore its own snapshot, and a release whose
    `digest` departs from that of an older one stops with DIVERGED.

    `on_status` is called with each new `status`, in order and on a thread of the client, perhaps before the constructor has
    returned. Warnings go to the logger "synod"."""

    def __init__(
        self,
        log: Client,
        machine: M,
        *,
        query: Query | None = None,
        tombstones: Collection[str] = (),
        position: tuple[str, int] | None = None,
        position_time: datetime | None = None,
        checkpoint_name: str | None = None,
        checkpoint_every: int | None = 10_000,
        checkpoint_interval: float | None = 300.0,
        release: str | None = None,
        on_status: Callable[[ReplicaStatus], object] | None = None,
        timeout: float | None = None,
    ) -> None:
        if not isinstance(log, Client):
            raise _validate.wrong_type("log", "a synod.Client (synod.aio has AsyncReplica)", log)
        validate_machine(machine)
        if on_status is not None and (not callable(on_status) or inspect.iscoroutinefunction(on_status)):
            raise TypeError("on_status must be a function, and not async")
        request = _identity(checkpoint_name, default_release(machine) if release is None else release)
        _set_input(request, query, tombstones)
        _set_position(request, position, position_time)
        _set_intervals(request, checkpoint_every, checkpoint_interval)
        self._connection = connection = log._connection
        timeout = connection.timeout(timeout)

        self._machine, self._closed = machine, closed("replica").error()
        self._state = ReplicaState(connection, request.applied, on_status)
        self._service = MachineService(connection, request.name, request.replica)
        self._proposals = Proposals(log, self._state, self._service, query)
        executor = Executor(connection, machine, request.name, self._state, self._service)
        request.has_digest, request.has_scratch = executor.has_digest, executor.has_scratch
        try:
            Follower(connection, request, self._state, executor).start(timeout)
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Replica[M]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def applied(self) -> int:
        """The index of the last entry that is in the state."""
        return self._state.applied

    @property
    def checkpoint(self) -> int:
        """The index of the newest checkpoint that this replica knows."""
        return self._state.reported.checkpoint if self._state.reported else 0

    @property
    def status(self) -> ReplicaStatus:
        """Whether the replica has the commands of the others:

        - "catching_up" until it has applied what was acknowledged before its start, and has passed its checks.
        - "current" from then on.
        - "cut_off" while it may be missing commands: its member has no leader, or has been unreachable for 2 s.

        A replica that has stopped is "cut_off" too, and `wait` raises its error."""
        return self._state.status if self._state.scope.error is None else "cut_off"

    def wait_until_current(self, timeout: float | None = None) -> None:
        """Waits until `status` is "current": report readiness then. It raises the replica's error if that stops, and
        after `timeout` seconds SynodError with the reason DEADLINE."""
        scope = self._state.operation()
        is_current = self._state.wait_for(scope, lambda: self.status == "current", deadline_of(timeout))
        scope.check()
        if not is_current:
            raise SynodError(Reason.DEADLINE, f"the replica's status is still {self.status}")

    def close(self) -> None:
        """Stops the replica, cancels the appends of its proposals, and waits for a running method of the machine. The
        client stays open."""
        self._state.scope.cancel(self._closed)
        self._proposals.close()
        self._state.join()

    def wait(self, *, timeout: float | None = None) -> None:
        """Waits until the replica stops, and raises its error; returns if `close` stopped it. After `timeout` seconds it
        raises SynodError with the reason DEADLINE."""
        try:
            self._state.operation().sleep(time_left(deadline_of(timeout)))
        except SynodError as error:
            if error is self._closed:
                return
            raise
        raise SynodError(Reason.DEADLINE, "the replica is still running")

    def propose(self, command: Payload, **options: Unpack[AppendOptions]) -> Any:
        """Appends a command, and returns what `apply` returned for it here. The timeout covers both.

        While the query of a running replica lacks the command, the proposal waits. At the timeout it then raises a
        NotAppendedError that names the pod.

        Raises the errors of `Client.append`, InvalidEntryError, or ResultUnknownError if the command is in the log but
        the replica stops or the timeout passes first. If `close` cancels the append, it raises OutcomeUnknownError.
        A retry with the same `key` returns the first result, or raises AlreadyAppliedError.
        MachineFailedError means that `apply` failed on this command, or that the replica had failed before the call;
        a replica that has stopped appends nothing."""
        return self._proposals.begin(command, options).result()

    def query[T](self, read: Callable[[M], T], *, local: bool = False, timeout: float | None = None) -> T:
        """Returns `read(machine)`. It sees every command that was acknowledged before, at any replica; with `local`, what
        this replica has applied. `read` must not change the machine, and must copy what it returns."""
        if not callable(read) or inspect.iscoroutinefunction(read):
            raise TypeError("read must be a function, and not async")
        _validate.flag("local", local)
        timeout, state = self._connection.timeout(timeout), self._state
        scope, deadline, index = state.operation(), time.monotonic() + timeout, 0
        if not local:
            with scope.entered():
                index = self._service.read_index(timeout)
        while state.wait_for(scope, lambda: state.includes(index), deadline):
            with state.using_machine(scope, deadline):
                # A restore may have begun, and failed, while this query was waiting for the machine.
                if state.includes(index):
                    return read(self._machine)
        if state.applied < index:
            raise SynodError(Reason.BEHIND, f"this replica has applied {state.applied} of {index} entries: retry")
        raise SynodError(Reason.DEADLINE, "the machine was being restored until the timeout")


def _identity(name: str | None, release: str) -> machines_pb2.FollowMachineRequest:
    if not 1 <= len(_validate.text("release", release).encode()) <= _MAX_RELEASE:
        raise ValueError(f"release, or SYNOD_RELEASE, must have 1 to {_MAX_RELEASE} bytes, not {release!r}")
    return machines_pb2.FollowMachineRequest(
        name="" if name is None else _validate.text("checkpoint_name", name),
        # An application may have seeded the module `random`, with the same value in every pod.
        replica=secrets.randbelow(2**64 - 1) + 1,
        release=release,
        host=socket.gethostname(),
    )


def _set_input(request: machines_pb2.FollowMachineRequest, query: Query | None, tombstones: Collection[str]) -> None:
    request.tombstones.extend(_validate.texts("tombstones", tombstones))
    if query is not None:
        request.query.CopyFrom(encode_query("query", query))
        if not request.name:
            raise ValueError(
                "query needs a checkpoint_name, so that the replica never restores another machine's state"
            )


def _set_position(
    request: machines_pb2.FollowMachineRequest, position: tuple[str, int] | None, entry_time: datetime | None
) -> None:
    if entry_time is not None and not (isinstance(entry_time, datetime) and entry_time.tzinfo):
        raise _validate.wrong_type("position_time", "a datetime with a time zone", entry_time)
    request.applied = 0
    if position is None:
        return
    if not (isinstance(position, Sequence) and len(position) == 2):
        raise _validate.wrong_type("position", "a log id and an index", position)
    request.stored.log_id = _validate.text("the log id of position", position[0])
    request.applied = _validate.integer("the index of position", position[1])
    if entry_time is not None:
        request.stored.time.FromDatetime(entry_time)


def _set_intervals(request: machines_pb2.FollowMachineRequest, every: int | None, interval: float | None) -> None:
    request.checkpoint_every = _validate.optional_integer("checkpoint_every", every, 1) or 0
    if interval is not None:
        request.checkpoint_interval.FromTimedelta(timedelta(seconds=_validate.seconds("checkpoint_interval", interval)))
