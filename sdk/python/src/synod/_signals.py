"""Stops a worker at SIGTERM or SIGINT, in its own process only."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

_SIGNALS = (signal.SIGTERM, signal.SIGINT)
#: The handlers that the worker on the main thread has replaced.
_replaced: dict[int, Any] = {}
#: The signal masks of the threads that are forking, by thread id.
_masks: dict[int, Any] = {}


@contextmanager
def stop_on_signal() -> Iterator[Callable[[], bool]]:
    """Yields a function that says whether SIGTERM or SIGINT has arrived. A second signal has its usual effect."""
    # Only the main thread can handle signals. The handler takes no lock, since it interrupts that thread.
    if threading.current_thread() is not threading.main_thread():
        yield lambda: False
        return
    received: list[int] = []

    def receive(number: int, _: object) -> None:
        received.append(number)
        _restore_handlers()

    _replaced.update({number: signal.getsignal(number) for number in _SIGNALS})
    try:
        for number in _SIGNALS:
            signal.signal(number, receive)
        yield lambda: bool(received)
    finally:
        _restore_handlers()
        _replaced.clear()


def _restore_handlers() -> None:
    for number, handler in _replaced.items():
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _block() -> None:
    # A signal that reached the child before its handlers are restored would be lost.
    if _replaced:
        _masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)


def _unblock() -> None:
    if (mask := _masks.pop(threading.get_ident(), None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _reset_in_child() -> None:
    _restore_handlers()
    _replaced.clear()
    _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_reset_in_child)
