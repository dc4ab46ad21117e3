"""An event-sourced ledger: the log has every transfer that was made, and the balances follow from it."""

from __future__ import annotations

import fcntl
import json
import os
import signal
import sys
from collections import Counter
from contextlib import suppress
from typing import BinaryIO

import synod

#: Where money comes from at first. Only this account may be below zero, so that all balances add up to zero.
BANK = "bank"
#: The statement is synced, and its consumer advanced, after so many entries.
SYNC_EVERY = 100


class Rejected(Exception):
    """A transfer that is not made, and why."""


def parse(entry: synod.Entry) -> dict | None:
    """The transfer in an entry. Every process skips any other entry, so they all agree."""
    with suppress(ValueError, RecursionError):
        match json.loads(entry.payload):
            case {"id": str(), "from": str(), "to": str(), "amount": int()} as transfer:
                return transfer
    print(f"entry {entry.index} is not a transfer, and is skipped", file=sys.stderr)
    return None


class Ledger:
    """The balances after the entry `last`."""

    def __init__(self, log: synod.Client) -> None:
        self.log = log
        self.last = 0
        self.balances: Counter[str] = Counter()
        self.transfers: dict[str, dict] = {}
        # The balances need every entry, and retention never trims past the newest checkpoint.
        if not log.checkpoints.list():
            log.checkpoints.save(0, b"")

    def follow(self) -> None:
        """Applies every transfer that was acknowledged before this call, at any member."""
        for entry in self.log.read(self.last + 1):
            if made := parse(entry):
                self.balances[made["from"]] -= made["amount"]
                self.balances[made["to"]] += made["amount"]
                self.transfers[made["id"]] = made
            self.last = entry.index

    def transfer(self, name: str, source: str, target: str, amount: int) -> bool:
        """Moves money once under this name, however often it is called. Returns whether this call did."""
        wanted = {"id": name, "from": source, "to": target, "amount": amount}
        if amount <= 0:
            raise Rejected("an amount is more than 0")
        while True:
            self.follow()
            if name in self.transfers:
                if self.transfers[name] != wanted:
                    raise Rejected(f"{name} was another transfer: {self.transfers[name]}")
                return False
            if source != BANK and self.balances[source] < amount:
                raise Rejected(f"{source} has only {self.balances[source]}")
            try:
                # What was decided above holds only if nothing has been appended since.
                self.log.append(json.dumps(wanted), expected_index=self.last)
                return True
            except synod.UnexpectedIndexError:
                continue


def write_statement(file: BinaryIO, consumer: str) -> None:
    """Writes a line for each transfer, once, and continues with new ones. The file stores its own position: the first
    line has the log's id, and each other line starts with an index. The consumer keeps later entries from being trimmed."""
    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    log_id, last, end = None, 0, 0
    file.seek(0)
    while (line := file.readline()).endswith(b"\n"):
        if log_id is None:
            log_id = line.split()[1].decode()
        else:
            last = int(line.split()[0])
        end = file.tell()
    # A process that was killed may have left half a line.
    file.seek(end)
    file.truncate()
    # After a restore the same indexes hold other transfers. With the stored id the client then fails with OTHER_LOG.
    with synod.Client(log_id=log_id) as log:
        if log_id is None:
            file.write(f"log {log.log_id()}\n".encode())
        log.consumers.register(consumer)
        for entry in log.subscribe(last + 1):
            if made := parse(entry):
                # As JSON, a name cannot break the line.
                name, source, target = (json.dumps(made[field])[1:-1] for field in ("id", "from", "to"))
                file.write(f"{entry.index} {name}: {source} -> {target} {made['amount']}\n".encode())
                file.flush()
                if entry.index - last >= SYNC_EVERY:
                    os.fsync(file.fileno())
                    last = entry.index
                    log.consumers.advance(consumer, last)


def main() -> None:
    match sys.argv[1:]:
        case ["transfer", name, source, target, amount]:
            with synod.Client() as log:
                print("made" if Ledger(log).transfer(name, source, target, int(amount)) else "made before")
        case ["balances"]:
            with synod.Client() as log:
                ledger = Ledger(log)
                ledger.follow()
            for account, balance in sorted(ledger.balances.items()):
                print(account, balance)
        case ["statement", path]:
            # The first process of a container ignores this signal unless it has a handler.
            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
            with open(path, "ab+") as file:
                write_statement(file, f"statement-{os.uname().nodename}")
        case _:
            sys.exit("usage: ledger.py transfer ID FROM TO AMOUNT | balances | statement FILE")


if __name__ == "__main__":
    try:
        main()
    except Rejected as rejected:
        sys.exit(f"rejected: {rejected}")
