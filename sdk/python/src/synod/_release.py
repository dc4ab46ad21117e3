"""The default release of a replica, by which the member tells the builds of an application apart."""

from __future__ import annotations

import hashlib
import inspect
import os
from pathlib import Path
from types import CodeType

from synod._machine import Machine

#: Hexadecimal digits of a computed release.
_DIGITS = 12


def default_release(machine: Machine) -> str:
    """$SYNOD_RELEASE, or else a hash of the names and source files of the machine's classes. The paths of those files do
    not count, so a build has one release wherever it is installed."""
    if release := os.environ.get("SYNOD_RELEASE"):
        return release
    digest = hashlib.sha256()
    for kind in type(machine).__mro__:
        if kind not in Machine.__mro__:
            digest.update(kind.__qualname__.encode() + b"\0" + hashlib.sha256(_source(kind)).digest())
    return digest.hexdigest()[:_DIGITS]


def _source(kind: type) -> bytes:
    try:
        return Path(inspect.getfile(kind)).read_bytes()
    except OSError, TypeError:
        # A class from `python -c`, a notebook or an archive has no file, so its compiled methods stand for it.
        methods = filter(inspect.isfunction, vars(kind).values())
        return repr([_stable(method.__code__) for method in methods]).encode()


def _stable(constant: object) -> object:
    """A constant of compiled code, without the addresses and the order of sets that differ between processes."""
    if isinstance(constant, CodeType):
        return constant.co_code, constant.co_names, [_stable(inner) for inner in constant.co_consts]
    return sorted(map(repr, constant)) if isinstance(constant, frozenset) else constant
