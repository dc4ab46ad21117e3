"""The arguments of an append, validated and copied."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypedDict

from synod import _validate
from synod._errors import NotAppendedError, Reason
from synod.v1 import log_pb2

#: A request beyond these limits is not sent: the member might end the stream that all appends share.
_MAX_ENTRIES, _MAX_HEADERS, _MAX_BYTES = 4_096, 8_192, 3 << 20
#: Bytes that an entry counts in addition to its content.
_ENTRY_OVERHEAD = 64


@dataclass(frozen=True)
class NewEntry:
    """An entry to append that has headers."""

    payload: bytes | bytearray | memoryview | str
    #: At most 32: names of 1 to 64 bytes of a-z, 0-9 and "-", values of at most 1 KiB.
    headers: Mapping[str, str] = field(default_factory=dict)


#: What can be appended. A str is appended as UTF-8.
Payload = bytes | bytearray | memoryview | str | NewEntry


class AppendOptions(TypedDict, total=False):
    """The options of appends and proposals."""

    #: An idempotency key of 1 to 64 bytes. Another append with the same key, also by another process, appends nothing
    #: and returns the same indexes.
    key: bytes | bytearray | str | None
    #: An index that the log had when the key was created. With it, a key that the log may have forgotten is rejected.
    minted_at: int | None
    #: Append only if this is the log's last index; 0 expects an empty log.
    expected_index: int | None
    #: Append only if no leadership is newer than this `fencing_epoch`.
    fence: int | None
    #: In seconds; by default the client's.
    timeout: float | None


class AppendRequest:
    """An append that no longer depends on the caller's objects. `method` is the public method, for messages."""

    def __init__(self, method: str, entries: Sequence[Payload], options: AppendOptions) -> None:
        for name in options.keys() - AppendOptions.__annotations__.keys():
            known = ", ".join(AppendOptions.__annotations__)
            advice = "pass NewEntry(payload, headers)" if name == "headers" else f"its options are {known}"
            raise TypeError(f"{method}() has no option {name!r}: {advice}")
        if not isinstance(entries, Sequence) or isinstance(entries, (str, bytes, bytearray, memoryview)):
            raise _validate.wrong_type("entries", "a list (append() takes a single entry)", entries)
        #: The fields of the message besides `entries` and the identity.
        self.fields: dict[str, Any] = {}
        for name, value in (("expected_index", options.get("expected_index")), ("fence", options.get("fence"))):
            if value is not None:
                self.fields[name] = _validate.integer(name, value)
        self.key = _key(options)
        copies = [_copy(f"entries[{at}]" if len(entries) > 1 else "entry", entry) for at, entry in enumerate(entries)]
        self._count, self._headers = len(copies), sum(len(headers) for _, headers in copies)
        #: The entries, unless one has headers.
        self.payloads = [] if self._headers else [payload for payload, _ in copies]
        #: Approximate size in bytes.
        self.size = sum(map(len, self.payloads)) + _ENTRY_OVERHEAD * len(copies)
        if self._headers:
            self.fields["new_entries"] = [log_pb2.NewEntry(payload=data, headers=headers) for data, headers in copies]
            self.size += sum(entry.ByteSize() for entry in self.fields["new_entries"])
        if self.key is not None:
            self.size += len(self.key.key)

    def too_large(self) -> NotAppendedError | None:
        """The error if the request must not be sent."""
        if self._count <= _MAX_ENTRIES and self._headers <= _MAX_HEADERS and self.size <= _MAX_BYTES:
            return None
        message = (
            f"the append has {self._count} entries, {self._headers} headers and about {self.size} bytes; the limits are "
            f"{_MAX_ENTRIES} entries, {_MAX_HEADERS} headers and 1 MiB: split it"
        )
        return NotAppendedError(Reason.CALL_TOO_LARGE, message)


def _key(options: AppendOptions) -> log_pb2.IdempotencyKey | None:
    key, minted_at = options.get("key"), _validate.optional_integer("minted_at", options.get("minted_at"))
    if key is not None:
        return log_pb2.IdempotencyKey(key=_validate.data("key", key), minted_at=minted_at)
    if minted_at is not None:
        raise ValueError("minted_at needs a key")
    return None


def _copy(name: str, entry: Payload) -> tuple[bytes, dict[str, str]]:
    if not isinstance(entry, NewEntry):
        return _validate.data(name, entry), {}
    if not isinstance(entry.headers, Mapping):
        raise _validate.wrong_type(f"{name}.headers", "a dict", entry.headers)
    headers = {
        _validate.text(f"a name in {name}.headers", key): _validate.text(f"{name}.headers[{key!r}]", value)
        for key, value in entry.headers.items()
    }
    return _validate.data(f"{name}.payload", entry.payload), headers
