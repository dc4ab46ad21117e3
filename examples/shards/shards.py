"""Shards an application by tenant over several logs. A directory log records where each tenant lives."""

import hashlib
import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress

from synod import Client, ConditionFailedError


class Router:
    """Finds the log of a tenant. New tenants go to one of `open_shards`, and stay there."""

    def __init__(self, directory: Client, shards: Mapping[str, Client], open_shards: Sequence[str]) -> None:
        if not open_shards or not set(open_shards) <= shards.keys():
            raise ValueError(f"the open shards must be one or more of {sorted(shards)}")
        self._directory, self._shards, self._open_shards = directory, shards, open_shards
        # A placement never changes, so the cache needs no invalidation.
        self._placements: dict[str, str] = {}

    def shard_of(self, tenant: str) -> str:
        """The name of the tenant's shard. The first call for a tenant, in any process, decides it."""
        while tenant not in self._placements:
            stream = self._directory.stream(f"tenant:{tenant}")
            if entries := stream.load().entries:
                self._placements[tenant] = entries[0].payload.decode()
            else:
                with suppress(ConditionFailedError):  # Another process was first, and its choice holds.
                    stream.append(self._choose(tenant), type="placed", expected=0)
        return self._placements[tenant]

    def log_of(self, tenant: str) -> Client:
        """The tenant's log. It never falls back to another one, which would split the tenant's history."""
        if (shard := self.shard_of(tenant)) not in self._shards:
            raise LookupError(f"{tenant} is in the shard {shard}: give this process a socket for it")
        return self._shards[shard]

    def _choose(self, tenant: str) -> str:
        number = int.from_bytes(hashlib.sha256(tenant.encode()).digest(), "big")
        return self._open_shards[number % len(self._open_shards)]


def from_environment() -> Router:
    """The directory is at $SYNOD_SOCKET, and the shard `shard-a` at $SYNOD_SOCKET_SHARD_A."""
    shards = {
        variable.removeprefix("SYNOD_SOCKET_").lower().replace("_", "-"): Client(socket)
        for variable, socket in os.environ.items()
        if variable.startswith("SYNOD_SOCKET_SHARD_")
    }
    return Router(Client(), shards, os.environ.get("OPEN_SHARDS", "").split())


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["where", tenant]:
            print(from_environment().shard_of(tenant))
        case ["order", tenant, item]:
            from_environment().log_of(tenant).stream(f"orders:{tenant}").append(item, type="ordered")
        case ["orders", tenant]:
            for entry in from_environment().log_of(tenant).stream(f"orders:{tenant}").load().entries:
                print(entry.payload.decode())
        case _:
            sys.exit("usage: shards.py where TENANT | order TENANT ITEM | orders TENANT")
