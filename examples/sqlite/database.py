"""A replicated SQLite: the log orders the transactions, and each replica runs them on its own file."""

import hashlib
import json
import shutil
import signal
import sqlite3
import sys
import tempfile
import threading
import time
from contextlib import closing
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import synod
from synod.machine import AlreadyAppliedError, InvalidEntryError, Machine, Replica

#: The log may have any other entries too.
TRANSACTIONS = synod.Query(types=["sql"])
#: The replica's own tables: where it is in the log, what the latest transactions returned, and a hash of all of them.
SCHEMA = """
    CREATE TABLE IF NOT EXISTS synod_position (id INTEGER PRIMARY KEY, log_id TEXT, last INTEGER);
    CREATE TABLE IF NOT EXISTS synod_results (id INTEGER PRIMARY KEY, entry INTEGER UNIQUE, time TEXT, result TEXT);
    CREATE TABLE IF NOT EXISTS synod_history (id INTEGER PRIMARY KEY, hash BLOB);
"""
OWN_TABLES = {"synod_position", "synod_results", "synod_history"}
#: The number of rows of each table that are in the digest.
SAMPLED_ROWS = 50
#: The number of transactions whose results are kept for retries.
RETAINED_RESULTS = 10_000
#: A retry of such a request would fail again.
CALLER_ERRORS = {
    synod.Reason.INVALID,
    synod.Reason.CONFLICT,
    synod.Reason.TOO_LARGE,
}
#: Their results would differ between the replicas.
NONDETERMINISTIC_FUNCTIONS = (
    *("random", "randomblob", "changes", "total_changes", "last_insert_rowid", "sqlite_version", "sqlite_source_id"),
    *("date", "time", "datetime", "julianday", "unixepoch", "strftime", "timediff"),
    *("current_date", "current_time", "current_timestamp"),
)
READS = {sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION, sqlite3.SQLITE_RECURSIVE}
#: They would end the transaction, or leave state outside the file.
FORBIDDEN = {sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_SAVEPOINT, sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_PRAGMA}
#: Every replica gets these errors. Another one, such as a full disk, must stop the replica that has it.
REJECTIONS = {
    sqlite3.SQLITE_ERROR,
    sqlite3.SQLITE_CONSTRAINT,
    sqlite3.SQLITE_MISMATCH,
    sqlite3.SQLITE_AUTH,
    sqlite3.SQLITE_TOOBIG,
}


def authorize_read(action, *_):
    return sqlite3.SQLITE_OK if action in READS else sqlite3.SQLITE_DENY


def authorize_write(action, first, second, database, _trigger):
    is_temporary = action == sqlite3.SQLITE_INSERT and database == "temp"
    is_denied = action in FORBIDDEN or is_temporary or first in OWN_TABLES or second in OWN_TABLES
    return sqlite3.SQLITE_DENY if is_denied else sqlite3.SQLITE_OK


def reject_call(*_):
    raise ValueError("the function is not deterministic")


def parse_statements(payload):
    """A transaction is a list of statements. Each is a list of its SQL and its parameters."""
    try:
        statements = json.loads(payload)
    except (ValueError, RecursionError) as error:
        raise InvalidEntryError(f"not JSON: {error}") from None
    is_list = isinstance(statements, list)
    if not is_list or not all(isinstance(one, list) and one and isinstance(one[0], str) for one in statements):
        raise InvalidEntryError('a transaction is [["SQL", parameter, ...], ...]')
    return statements


def is_rejection(error):
    # An error without a code is about a parameter or a value. The low byte is SQLite's primary result code.
    return getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR) & 0xFF in REJECTIONS


def connect(path):
    # The replica lets one thread at a time use the machine, or a snapshot.
    return sqlite3.connect(path, isolation_level=None, check_same_thread=False, cached_statements=0)


class Snapshot:
    """The database at one moment. In WAL mode, an open read transaction keeps that state while others write."""

    def __init__(self, path, folder):
        self.folder, self.reader = folder, connect(path)
        self.reader.execute("BEGIN")
        # The transaction begins only with its first read.
        self.reader.execute("SELECT last FROM synod_position").fetchall()
        self.chunks = self.copy()

    def copy(self):
        """The slow part, which runs when the replica reads the first chunk, and already applies commands again."""
        with tempfile.NamedTemporaryFile(dir=self.folder) as file:
            with closing(connect(file.name)) as copy:
                copy.execute("PRAGMA synchronous = OFF")
                self.reader.backup(copy)
                # The copy has inherited WAL mode, in which a database is more than one file.
                copy.execute("PRAGMA journal_mode = DELETE")
            self.reader.close()
            while chunk := file.read(1 << 19):
                yield chunk

    def __iter__(self):
        return self

    def __next__(self):
        return next(self.chunks)

    def close(self):
        self.chunks.close()
        self.reader.close()


class Database(Machine):
    """A SQLite file that also records its position in the log."""

    def __init__(self, path, log_id, *, is_scratch=False):
        self.path, self.log_id, self.is_scratch = Path(path), log_id, is_scratch
        self.time = self.history = None
        # Copies are as large as the database, so they belong on its volume. A killed process may have left some.
        self.folder = Path(f"{path}-copies")
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        self.db = connect(path)
        self.db.execute(f"PRAGMA journal_mode = {'OFF' if is_scratch else 'WAL'}")
        # Otherwise the WAL would keep the size that a restore has given it.
        self.db.execute(f"PRAGMA journal_size_limit = {16 << 20}")
        self.db.execute("PRAGMA foreign_keys = ON")
        self.db.executescript(SCHEMA)
        for name in NONDETERMINISTIC_FUNCTIONS:
            self.db.create_function(name, -1, reject_call)
        self.db.create_function("transaction_time", 0, lambda: self.time)

    def position(self):
        return self.db.execute("SELECT log_id, last FROM synod_position").fetchone()

    def position_time(self):
        row = self.db.execute("SELECT time FROM synod_results JOIN synod_position ON entry = last").fetchone()
        return datetime.fromisoformat(row[0]) if row else None

    def result(self, index):
        """What the transaction at an index returned; None if that is forgotten."""
        row = self.db.execute("SELECT result FROM synod_results WHERE entry = ?", (index,)).fetchone()
        return json.loads(row[0]) if row else None

    def apply(self, entry):
        statements, self.time = parse_statements(entry.payload), entry.time.isoformat()
        self.history, changes = hashlib.sha256(self.stored_history()), self.db.total_changes
        try:
            # One transaction has the changes and the position, so each entry counts once, wherever the process is killed.
            with self.db:
                self.db.execute("BEGIN IMMEDIATE")
                rows = [self.run(authorize_write, *statement) for statement in statements]
                self.history.update(b"%d" % (self.db.total_changes - changes))
                return self.record(entry, {"rows": rows})
        except (sqlite3.Error, OverflowError, ValueError) as error:
            if not is_rejection(error):
                raise
            with self.db:
                self.db.execute("BEGIN IMMEDIATE")
                return self.record(entry, {"error": str(error)})
        finally:
            self.time = self.history = None

    def record(self, entry, result):
        """Stores the position and the result in the open transaction, and returns the result."""
        self.db.execute("REPLACE INTO synod_position VALUES (1, ?, ?)", (self.log_id, entry.index))
        row = (entry.index, self.time, json.dumps(result, default=bytes.hex))
        number = self.db.execute("INSERT INTO synod_results VALUES (NULL, ?, ?, ?)", row).lastrowid
        self.db.execute("DELETE FROM synod_results WHERE id <= ?", (number - RETAINED_RESULTS,))
        # The wording of an error may change with the version of Python.
        self.history.update(json.dumps([entry.index, self.time, result.get("rows")], default=bytes.hex).encode())
        self.db.execute("REPLACE INTO synod_history VALUES (1, ?)", (self.history.digest(),))
        return result

    def run(self, authorizer, sql, *parameters):
        self.db.set_authorizer(authorizer)
        try:
            rows = self.db.execute(sql, parameters).fetchall()
        finally:
            self.db.set_authorizer(None)
        if self.history is not None:
            self.history.update(json.dumps([sql, parameters], default=bytes.hex).encode())
        return rows

    def stored_history(self):
        row = self.db.execute("SELECT hash FROM synod_history").fetchone()
        return row[0] if row else b""

    def digest(self):
        """Reading a large database would take too long. So this is the hash of what all transactions have run, counted
        and returned, which `apply` extends, and of some rows of each table."""
        digest = hashlib.sha256(self.stored_history())
        tables = "SELECT name, wr FROM pragma_table_list WHERE type = 'table' AND name NOT GLOB 'sqlite_*' ORDER BY 1"
        for name, is_without_rowid in self.db.execute(tables).fetchall():
            if name not in OWN_TABLES:
                digest.update(json.dumps([name, self.sample(name, is_without_rowid)], default=bytes.hex).encode())
        return digest.digest()

    def sample(self, table, is_without_rowid):
        """The rows with the highest rowids, or else with the first primary keys."""
        name, order = table.replace('"', '""'), "" if is_without_rowid else "ORDER BY _rowid_ DESC"
        try:
            return self.db.execute(f'SELECT * FROM "{name}" NOT INDEXED {order} LIMIT {SAMPLED_ROWS}').fetchall()
        except sqlite3.Error as error:
            # A transaction may have stored what no replica can read, such as a text that is not UTF-8.
            if not is_rejection(error):
                raise
            return None

    def snapshot(self):
        return Snapshot(self.path, self.folder)

    def restore_from(self, stream):
        # The database changes only after the whole download, and in one transaction, so it is never half restored.
        with tempfile.NamedTemporaryFile(dir=self.folder) as file:
            shutil.copyfileobj(stream, file)
            file.flush()
            with closing(connect(file.name)) as checkpoint:
                checkpoint.execute("PRAGMA synchronous = OFF")
                # This fails for a file that is empty or of another program, which would otherwise count as a new database.
                checkpoint.execute("SELECT last FROM synod_position").fetchall()
                # An earlier version of this program may have saved it.
                checkpoint.executescript(SCHEMA)
                # A log that was restored from a backup has the checkpoints of its predecessor.
                checkpoint.execute("UPDATE synod_position SET log_id = ?", (self.log_id,))
                checkpoint.backup(self.db)
        if not self.is_scratch:
            print("restored a checkpoint", file=sys.stderr)

    def scratch(self):
        return type(self)(self.folder / "scratch.db", self.log_id, is_scratch=True)

    def close(self):
        self.db.close()
        shutil.rmtree(self.folder)
        if self.is_scratch:
            self.path.unlink()


def resume(log, database):
    return Replica(
        log,
        database,
        query=TRANSACTIONS,
        checkpoint_name="sqlite",
        position=database.position(),
        position_time=database.position_time(),
    )


def start_replica(log, path):
    """A file that does not fit the log may have the only copy of some transactions, so it is set aside, not deleted."""
    database = Database(path, log.log_id())
    try:
        return resume(log, database)
    except synod.SynodError as error:
        if error.reason is not synod.Reason.OTHER_LOG:
            raise
        database.close()
        aside = Path(path).rename(f"{path}.{time.time_ns()}")
        print(f"moved the database to {aside}: {error}", file=sys.stderr)
    return resume(log, Database(path, log.log_id()))


def execute(replica, payload, key):
    """Runs a transaction once for each key, and returns its result."""
    try:
        return replica.propose(payload, type="sql", key=key)
    except AlreadyAppliedError as error:
        index = error.index
        if result := replica.query(lambda database: database.result(index), local=True):
            return result
        raise


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        fields = parse_qs(urlsplit(self.path).query, keep_blank_values=True)
        statement = [fields.get("sql", [""])[0], *fields.get("parameter", [])]
        self.respond(lambda: {"rows": self.server.replica.query(lambda db: db.run(authorize_read, *statement))})

    def do_POST(self):
        def propose():
            payload = self.rfile.read(int(self.headers["Content-Length"] or 0))
            parse_statements(payload)
            return execute(self.server.replica, payload, self.headers["Idempotency-Key"])

        self.respond(propose)

    def respond(self, request):
        try:
            result = request()
            status = 409 if "error" in result else 200
        except (InvalidEntryError, sqlite3.Error, ValueError) as error:
            status, result = 400, {"error": str(error)}
        except AlreadyAppliedError as error:
            status, result = 410, {"error": str(error), "applied": error.index}
        except synod.SynodError as error:
            status = 400 if error.reason in CALLER_ERRORS else 503
            result = {"error": str(error)}
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(result, default=bytes.hex).encode() + b"\n")


def main(path, host, port):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with synod.Client() as log, start_replica(log, path) as replica:
        # The readiness probe checks the port, so a replica that is still replaying the log gets no requests.
        replica.wait_until_current()
        with ThreadingHTTPServer((host, int(port)), Handler) as server:
            server.replica = replica
            threading.Thread(target=server.serve_forever, daemon=True).start()
            print(f"serving on port {server.server_port}", flush=True)
            replica.wait()  # raises the error that stops the replica


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit("usage: database.py FILE HOST PORT")
    main(*sys.argv[1:])
