"""Later releases of examples/sqlite, which run in its image: python -c THIS_FILE RELEASE FILE HOST PORT.

Each release is a subclass of the example's machine, so the SDK gives it a release of its own without any option."""

import dataclasses
import json
import sys
from typing import Any

import database

import synod


class NewCommand(database.Database):
    """A good release. It adds the type `put` to the query, and proposes it at once."""

    def apply(self, entry: synod.Entry) -> Any:
        if entry.type == "put":
            statement = ["INSERT INTO kv VALUES (?, ?)", *json.loads(entry.payload)]
            entry = dataclasses.replace(entry, payload=json.dumps([statement]).encode())
        return super().apply(entry)


class BrokenSnapshot(NewCommand):
    """A bad release, whose snapshot is no database."""

    def snapshot(self) -> bytes:
        return b"a format that nobody reads"


class ChangedApply(NewCommand):
    """A bad release, which stores other values than its predecessors."""

    def run(self, authorizer: Any, sql: str, *parameters: Any) -> Any:
        return super().run(authorizer, sql, *("changed" if value == "written" else value for value in parameters))


class Handler(database.Handler):
    def do_POST(self) -> None:
        if self.path != "/put":
            return super().do_POST()
        payload = self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(lambda: self.server.replica.propose(payload, type="put"))


RELEASES = {"new-command": NewCommand, "broken-snapshot": BrokenSnapshot, "changed-apply": ChangedApply}

database.Database, database.Handler = RELEASES[sys.argv[1]], Handler
database.TRANSACTIONS = synod.Query(types=["sql", "put"])
database.main(*sys.argv[2:])
