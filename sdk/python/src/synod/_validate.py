"""Validation of arguments. Each error names the argument, and mutable data is copied."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import timedelta
from typing import Any

_MAX_INDEX = (1 << 64) - 1
#: Ten years. Much longer timeouts overflow in locks and in gRPC.
_MAX_SECONDS = 10 * 365 * 86_400


def wrong_type(name: str, expected: str, value: Any) -> TypeError:
    """The error for an argument of the wrong type."""
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def integer(name: str, value: Any, minimum: int = 0, maximum: int = _MAX_INDEX) -> int:
    """An integer in a range; by default an unsigned one of 64 bits."""
    if not isinstance(value, int) or isinstance(value, bool):
        raise wrong_type(name, "an int", value)
    if not minimum <= value <= maximum:
        highest = "2**64 - 1" if maximum == _MAX_INDEX else maximum
        raise ValueError(f"{name} must be between {minimum} and {highest}, not {value}")
    return value


def optional_integer(name: str, value: Any, minimum: int = 0) -> int | None:
    """An unsigned 64-bit integer, or None."""
    return None if value is None else integer(name, value, minimum)


def seconds(name: str, value: Any, *, allow_zero: bool = False) -> float:
    """A finite, positive duration."""
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise wrong_type(name, "a number of seconds", value)
    if not 0 <= value <= _MAX_SECONDS or (value == 0 and not allow_zero):
        lowest = "at least 0" if allow_zero else "more than 0"
        raise ValueError(f"{name} must be {lowest} seconds and at most ten years, not {value}")
    return float(value)


def total_seconds(value: Any) -> Any:
    """The seconds of a timedelta; any other value as it is."""
    return value.total_seconds() if isinstance(value, timedelta) else value


def duration(name: str, value: Any, *, allow_zero: bool = False) -> timedelta | None:
    """Seconds or a timedelta as a message takes them, or None."""
    return None if value is None else timedelta(seconds=seconds(name, total_seconds(value), allow_zero=allow_zero))


def choice[T](name: str, value: Any, words: Mapping[T, str]) -> T | None:
    """The enum value of one of the words, or None."""
    found = next((number for number, word in words.items() if word == value), None)
    if found is None and value is not None:
        raise ValueError(f"{name} must be one of {', '.join(map(repr, words.values()))}, not {value!r}")
    return found


def indexes(name: str, value: Any) -> list[int]:
    """A list of indexes."""
    if not isinstance(value, Collection) or isinstance(value, (str, bytes, bytearray)):
        raise wrong_type(name, "a list of ints", value)
    return [integer(f"an item of {name}", index) for index in value]


def flag(name: str, value: Any) -> bool:
    """True or False."""
    if not isinstance(value, bool):
        raise wrong_type(name, "a bool", value)
    return value


def text(name: str, value: Any) -> str:
    """A string that can be encoded as UTF-8."""
    if not isinstance(value, str):
        raise wrong_type(name, "a str", value)
    data(name, value)
    return value


def texts(name: str, value: Any) -> tuple[str, ...]:
    """A set of strings, sorted. A string alone is rejected, since it would count as its characters."""
    if not isinstance(value, Collection) or isinstance(value, (str, bytes, bytearray, Mapping)):
        raise wrong_type(name, "a list of strings", value)
    return tuple(sorted({text(f"an item of {name}", item) for item in value}))


def data(name: str, value: Any) -> bytes:
    """An immutable copy of a buffer, or a string as UTF-8."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if not isinstance(value, str):
        raise wrong_type(name, "bytes or a str", value)
    try:
        return value.encode()
    except UnicodeEncodeError as error:
        raise ValueError(f"{name} cannot be encoded as UTF-8: {error.reason}") from None
