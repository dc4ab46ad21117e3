"""Exponential backoff with jitter."""

from __future__ import annotations

import random


class Backoff:
    """Delays between attempts, in seconds: each is twice the one before, plus up to half of it."""

    def __init__(self, first: float = 0.02, maximum: float = 1.0) -> None:
        self._first, self._maximum = first, maximum
        self._next = first

    def next(self, hint: float | None = None) -> float:
        """The next delay; at least `hint`."""
        delay, self._next = max(self._next, hint or 0.0), min(self._next * 2, self._maximum)
        return delay * (1 + random.random() / 2)

    def reset(self) -> None:
        self._next = self._first
