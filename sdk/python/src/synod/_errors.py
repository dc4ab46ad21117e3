"""Errors, grouped by how an application can react."""

from __future__ import annotations

import enum
import re
from datetime import timedelta
from typing import Any

import grpc
from google.protobuf import any_pb2, unknown_fields
from google.protobuf.empty_pb2 import Empty

from synod._retry_classes import RETRY_REASONS, WAIT_REASONS
from synod.v1 import errors_pb2


class Reason(enum.StrEnum):
    """Why a request failed. docs/operate/troubleshooting.md says what to do about each."""

    UNSPECIFIED = "UNSPECIFIED"
    NO_LEADER = "NO_LEADER"
    OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN"
    DEADLINE = "DEADLINE"
    BEHIND = "BEHIND"
    SEQUENCE_GAP = "SEQUENCE_GAP"
    NOT_ACTIVE = "NOT_ACTIVE"
    COMPACTED = "COMPACTED"
    BEYOND_TAIL = "BEYOND_TAIL"
    BACKPRESSURE = "BACKPRESSURE"
    DISK_FULL = "DISK_FULL"
    INVALID = "INVALID"
    DAMAGED = "DAMAGED"
    INTERNAL = "INTERNAL"
    TRANSPORT = "TRANSPORT"
    OTHER_LOG = "OTHER_LOG"
    FENCED = "FENCED"
    CLOSED = "CLOSED"
    UNAUTHENTICATED = "UNAUTHENTICATED"
    PERMISSION_DENIED = "PERMISSION_DENIED"
    CONDITION_FAILED = "CONDITION_FAILED"
    LEASE_LOST = "LEASE_LOST"
    DEMOTED = "DEMOTED"
    QUOTA_EXCEEDED = "QUOTA_EXCEEDED"
    LOG_MOVED = "LOG_MOVED"
    UNAVAILABLE = "UNAVAILABLE"
    INTERRUPTED = "INTERRUPTED"
    NO_CAPACITY = "NO_CAPACITY"
    FORGOTTEN = "FORGOTTEN"
    NOT_FOUND = "NOT_FOUND"
    CONFLICT = "CONFLICT"
    TOO_MANY = "TOO_MANY"
    TOO_LARGE = "TOO_LARGE"
    DIVERGED = "DIVERGED"


class Resource(enum.StrEnum):
    """What a failure is about, where its reason can apply to several things."""

    UNSPECIFIED = "UNSPECIFIED"
    REQUEST = "REQUEST"
    ENTRY = "ENTRY"
    INDEX = "INDEX"
    KEY = "KEY"
    SESSION = "SESSION"
    SEQUENCE = "SEQUENCE"
    SUBSCRIPTION = "SUBSCRIPTION"
    CONSUMER = "CONSUMER"
    QUEUE = "QUEUE"
    JOB = "JOB"
    LOCK = "LOCK"
    SCHEDULE = "SCHEDULE"
    CHECKPOINT = "CHECKPOINT"
    TRANSFER = "TRANSFER"
    CONNECTION = "CONNECTION"
    TOKEN = "TOKEN"
    DISK = "DISK"
    MEMBER = "MEMBER"
    LEARNER = "LEARNER"
    LEADERSHIP = "LEADERSHIP"
    CONFIGURATION = "CONFIGURATION"
    PENDING_CHANGE = "PENDING_CHANGE"
    SETTINGS = "SETTINGS"
    FORMAT_LEVEL = "FORMAT_LEVEL"
    DEMOTION = "DEMOTION"
    MACHINE = "MACHINE"


class SynodError(Exception):
    """A request failed. Invalid arguments raise TypeError or ValueError instead."""

    def __init__(
        self,
        reason: Reason,
        message: str,
        *,
        resource: Resource = Resource.UNSPECIFIED,
        metadata: dict[str, int] | None = None,
        retry_after: float | None = None,
    ) -> None:
        #: Why, for programs.
        self.reason = reason
        message = self._explain(message)
        super().__init__(message)
        #: What the failure is about, such as the queue that was not found.
        self.resource = resource
        #: A sentence that says what to do.
        self.message = message
        #: The details of the reason: tail, first_index, checkpoint, next, fencing_epoch, expected_sequence, conflict.
        self.metadata = metadata or {}
        #: The seconds to wait at least before a retry, if the member gave a hint.
        self.retry_after = retry_after

    def _explain(self, cause: str) -> str:
        """The message for a cause. That of an append begins with its outcome."""
        return cause

    def __str__(self) -> str:
        about = "" if self.resource is Resource.UNSPECIFIED else f"/{self.resource}"
        return f"{self.message} ({self.reason}{about})"

    def __reduce__(self) -> Any:
        return _restored, (type(self), self.__dict__)


def _restored(kind: type[Exception], fields: dict[str, Any]) -> Exception:
    error = kind.__new__(kind, fields["message"])
    error.__dict__.update(fields)
    return error


class NotAppendedError(SynodError):
    """It is certain that nothing was appended. Appending again cannot duplicate."""

    def _explain(self, cause: str) -> str:
        return f"not appended: {cause}"


class ConditionFailedError(NotAppendedError):
    """An entry matches the condition, or the stream has another version; nothing was appended. Load the entries again,
    and decide again."""

    @property
    def conflict(self) -> int:
        """The index of a matching entry; 0 if there is none, but the stream never had the expected version."""
        return self.metadata.get("conflict", 0)


class OutcomeUnknownError(SynodError):
    """The entries may be in the log, or may still get there, even if a read does not show them yet. A retry is safe
    only if both appends have the same idempotency key."""

    def _explain(self, cause: str) -> str:
        # A member's message is about one attempt, and its advice may be wrong for the append as a whole.
        advice = "it may have been appended, and a retry may append it twice unless both have the same idempotency key"
        return advice if self.reason is Reason.OUTCOME_UNKNOWN else f"{advice}. The cause: {cause}"


class CompactedError(SynodError):
    """The log does not have these entries any more, or a removal has made your copy of them out of date."""

    @property
    def first_index(self) -> int:
        """Where the log begins now; 0 if skipping ahead is no remedy."""
        return self.metadata.get("first_index", 0)

    @property
    def checkpoint(self) -> int | None:
        """The index of the newest checkpoint: start with that state, and continue after it."""
        return self.metadata.get("checkpoint")


class PermanentError(Exception):
    """Raise it in the handler of a job that cannot succeed. The job becomes a dead letter at once."""


class Snooze(Exception):
    """Raise it in the handler of a job that should run again after `delay`, as for a Retry-After. That uses no attempt.
    The delay is seconds or a timedelta, and is clamped to the range from 0 to 24 hours."""

    def __init__(self, delay: float | timedelta) -> None:
        super().__init__(delay)
        seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
        if not isinstance(seconds, (int, float)):
            raise TypeError(f"delay must be a number of seconds or a timedelta, not {type(delay).__name__}")
        self.delay = timedelta(seconds=min(max(seconds, 0), 24 * 3_600))


class AttemptError(Exception):
    """A failed attempt. It does not leave this package."""

    def __init__(
        self,
        reason: Reason,
        message: str,
        code: int = 0,
        *,
        resource: Resource = Resource.UNSPECIFIED,
        not_appended: bool = False,
        retry_after: float | None = None,
        metadata: dict[str, int] | None = None,
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.resource = resource
        self.code = code
        self.not_appended = not_appended
        self.retry_after = retry_after
        self.metadata = metadata or {}

    def __reduce__(self) -> Any:
        return _restored, (type(self), self.__dict__)

    def error(self, kind: type[SynodError] = SynodError) -> SynodError:
        """The error for the caller."""
        if kind is SynodError and self.reason is Reason.COMPACTED:
            kind = CompactedError
        if kind is NotAppendedError and self.reason in (Reason.OUTCOME_UNKNOWN, Reason.FORGOTTEN):
            # It is about the opening of the session, or about another append, and would contradict the outcome.
            return kind(
                Reason.NO_LEADER, "the log did not respond to an earlier request of this client before the deadline"
            )
        return kind(
            self.reason, self.message, resource=self.resource, metadata=self.metadata, retry_after=self.retry_after
        )

    def after(self, previous: AttemptError | None) -> AttemptError:
        """The failure to report if this one follows `previous`. A proxy that is still dialing says nothing; the cause
        of its previous failure says more."""
        if self.reason is Reason.DEADLINE and previous is not None and previous.is_unreachable:
            return previous
        return self

    @property
    def is_unreachable(self) -> bool:
        """Whether the proxy cannot connect to any member."""
        return self.reason is Reason.UNAVAILABLE and self.resource is Resource.CONNECTION

    @property
    def is_denial(self) -> bool:
        """Whether the token or the grant does not allow the request. A later request may succeed."""
        return self.reason in (Reason.UNAUTHENTICATED, Reason.PERMISSION_DENIED)

    @property
    def is_retryable(self) -> bool:
        """Whether a stream may be resumed after it, and an idempotent request retried."""
        if self.reason is Reason.TRANSPORT:
            return self.code in (_CANCELLED, _UNKNOWN, _DEADLINE_EXCEEDED, _INTERNAL, UNAVAILABLE)
        # The code decides for a reason that this version does not know.
        return self.reason.value in RETRY_REASONS or self.code in (UNAVAILABLE, _ABORTED, _DEADLINE_EXCEEDED)

    @property
    def is_final(self) -> bool:
        """Whether it ends a subscription or a worker. They wait out every other failure."""
        return not self.is_retryable and self.reason.value not in WAIT_REASONS


def is_retryable(error: SynodError) -> bool:
    """`AttemptError.is_retryable`, for the error of a whole request."""
    return error.reason.value in RETRY_REASONS


def is_final(error: SynodError) -> bool:
    """`AttemptError.is_final`, for the error of a whole request."""
    return error.reason.value not in RETRY_REASONS | WAIT_REASONS


_CANCELLED, _UNKNOWN, _DEADLINE_EXCEEDED, _ABORTED, UNIMPLEMENTED, _INTERNAL, UNAVAILABLE = 1, 2, 4, 10, 12, 13, 14
_DETAILS = ("tail", "first_index", "expected_sequence", "checkpoint", "next", "fencing_epoch", "conflict", "can_reload")


def _reason(number: int) -> Reason:
    """The reason of a number; one that this version does not know is UNSPECIFIED."""
    value = errors_pb2.Reason.DESCRIPTOR.values_by_number.get(number)
    try:
        return Reason(value.name.removeprefix("REASON_")) if value else Reason.UNSPECIFIED
    except ValueError:
        return Reason.UNSPECIFIED


def _resource(number: int) -> Resource:
    """The resource of a number; one that this version does not know is UNSPECIFIED."""
    value = errors_pb2.Resource.DESCRIPTOR.values_by_number.get(number)
    return Resource(value.name.removeprefix("RESOURCE_")) if value else Resource.UNSPECIFIED


def from_failure(failure: errors_pb2.Failure) -> AttemptError:
    """The failure as a member describes it."""
    hint = failure.retry_after if failure.HasField("retry_after") else None
    return AttemptError(
        _reason(failure.reason),
        failure.message,
        failure.code,
        resource=_resource(failure.resource),
        not_appended=failure.outcome == errors_pb2.OUTCOME_NOT_APPENDED,
        retry_after=None if hint is None else hint.seconds + hint.nanos / 1e9,
        metadata={name: getattr(failure, name) for name in _DETAILS if failure.HasField(name)},
    )


def transport(message: str) -> AttemptError:
    """The request or its response was lost."""
    return AttemptError(Reason.TRANSPORT, message, UNAVAILABLE)


def closed(what: str = "client") -> AttemptError:
    """The failure of a request to something that was closed."""
    return AttemptError(Reason.CLOSED, f"the {what} is closed: create a new one", not_appended=True)


def from_grpc(error: grpc.RpcError) -> AttemptError:
    """The failure of an RPC that ended with this error."""
    for key, value in error.trailing_metadata() or ():
        if key == "grpc-status-details-bin":
            # google.rpc.Status, whose third field are its details.
            status = Empty.FromString(value)
            for field in unknown_fields.UnknownFieldSet(status):  # type: ignore[attr-defined]
                if field.field_number != 3:
                    continue
                detail, failure = any_pb2.Any.FromString(field.data), errors_pb2.Failure()
                if detail.Unpack(failure):
                    return from_failure(failure)
    code = error.code()
    number = code.value[0] if code else _UNKNOWN
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        return AttemptError(Reason.DEADLINE, "no response came before the deadline", number)
    # gRPC puts its own state before the cause of a failed connection.
    details = re.sub(r"^.*last error: [A-Z_]+: ", "", error.details() or "the connection failed")
    return AttemptError(Reason.TRANSPORT, f"the member cannot be reached: {details}", number)
