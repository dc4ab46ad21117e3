"""A replicated key-value store: every program that runs it beside a member has the same keys and values."""

import json
import signal
import sys

import synod
from synod.machine import InvalidEntryError, Machine, Replica


class Store(Machine):
    """Keys and values. A command is {"set": [key, value]} or {"delete": key}; its result is the value before."""

    def __init__(self):
        self.values = {}

    def apply(self, entry):
        try:
            command = json.loads(entry.payload)
        except (ValueError, RecursionError) as error:
            raise InvalidEntryError(f"not JSON: {error}") from None
        match command:
            case {"set": [str(key), value]}:
                before, self.values[key] = self.values.get(key), value
                return before
            case {"delete": str(key)}:
                return self.values.pop(key, None)
        raise InvalidEntryError("neither set nor delete")

    def snapshot(self):
        return json.dumps(self.values).encode()

    def restore(self, state):
        self.values = json.loads(state)


if __name__ == "__main__":
    with synod.Client() as log, Replica(log, Store()) as store:
        match sys.argv[1:]:
            case ["set", key, value]:
                print(store.propose(json.dumps({"set": [key, value]})))
            case ["delete", key]:
                print(store.propose(json.dumps({"delete": key})))
            case ["get", key]:
                print(store.query(lambda machine: machine.values.get(key)))
            case ["follow"]:
                signal.signal(signal.SIGTERM, lambda *_: sys.exit())
                store.wait()  # raises the error that stops the replica
            case _:
                sys.exit("usage: kv.py set KEY VALUE | delete KEY | get KEY | follow")
