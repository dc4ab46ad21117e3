"""Runs database.py beside the members, as a user does, and kills it and the leader on the way."""

import io
import json
import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest
from database import Database

PROGRAM = Path(__file__).parent / "database.py"
CREATE = ["CREATE TABLE stock (count CHECK (count >= 0))"], ["INSERT INTO stock VALUES (?)", 10]
TAKE = ["UPDATE stock SET count = count - 1"]


class Server:
    def __init__(self, socket, path):
        command = [sys.executable, PROGRAM, path, "127.0.0.1", "0"]
        self.path = path
        self.process = subprocess.Popen(command, env={**os.environ, "SYNOD_SOCKET": socket}, stdout=subprocess.PIPE)
        self.port = int(self.process.stdout.readline().split()[-1])

    def request(self, *request):
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(*request)
            response = connection.getresponse()
            self.status = response.status
            return json.load(response)

    def execute(self, *statements, key=None):
        return self.request("POST", "/", json.dumps(statements), {"Idempotency-Key": key} if key else {})

    def select(self, sql="SELECT count FROM stock"):
        return self.request("GET", "/?" + urlencode({"sql": sql})).get("rows")

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()


@pytest.fixture
def start(synod_cluster, tmp_path):
    servers = []

    def start(member=0):
        servers.append(Server(synod_cluster.sockets[member], tmp_path / f"{member}.db"))
        return servers[-1]

    yield start
    for server in servers:
        server.kill()


@pytest.mark.synod(replicas=3)
def test_a_killed_replica_continues_from_its_file(synod_cluster, synod_log, start):
    leader = synod_cluster.leader()
    first, second = start(leader), start((leader + 1) % 3)
    first.execute(*CREATE)
    first.execute(TAKE)
    synod_log.append(json.dumps([TAKE]), type="not-for-the-database")
    first.kill()
    synod_cluster.kill(leader)
    second.execute(TAKE)
    # The restore of a checkpoint would remove this view.
    with closing(sqlite3.connect(first.path)) as file:
        file.execute("CREATE VIEW local AS SELECT 1")
    synod_cluster.start(leader)
    first = start(leader)
    assert first.select() == second.select() == [[8]]
    assert first.select("SELECT * FROM local") == [[1]]


def test_a_rejected_transaction_changes_nothing(start):
    server = start()
    server.execute(*CREATE, ["CREATE TABLE stamped (time DEFAULT CURRENT_TIMESTAMP)"])
    for statement in [
        ["UPDATE stock SET count = -1"],
        ["UPDATE OR ROLLBACK stock SET count = -1"],
        ["UPDATE stock SET count = abs(random())"],
        ["INSERT INTO stamped DEFAULT VALUES"],
        ["DELETE FROM synod_position"],
        ["DELETE FROM synod_results"],
        ["CREATE TEMP TABLE lost (x)"],
        ["COMMIT"],
        ["SELECT ?", 2**70],
        ["SELECT ?", {}],
        [],
    ]:
        assert "error" in server.execute(TAKE, statement), statement
    assert server.select("DELETE FROM stock") is None
    assert server.select() == [[10]]
    assert server.execute(["SELECT transaction_time() > '2020'"]) == {"rows": [[[1]]]}


def test_a_restored_log_gets_a_new_file(synod_cluster, start):
    server = start()
    server.execute(*CREATE)
    synod_cluster.backup()
    server.execute(TAKE)
    synod_cluster.restore()
    assert server.process.wait(60) == 1
    assert start().select() == [[10]]


@pytest.mark.parametrize("later_entries", [0, 3])
def test_a_file_that_is_ahead_of_a_rolled_back_log_is_set_aside(synod_cluster, start, tmp_path, later_entries):
    volume, snapshot = synod_cluster.directory / "dev-0", tmp_path / "snapshot"
    server = start()
    server.execute(*CREATE)
    synod_cluster.kill(0)
    shutil.copytree(volume, snapshot, ignore=shutil.ignore_patterns("*.sock"))
    synod_cluster.start(0)
    assert "rows" in server.execute(TAKE)
    server.kill()
    # Unlike a restore, this keeps the log id.
    synod_cluster.kill(0)
    shutil.rmtree(volume)
    shutil.move(snapshot, volume)
    synod_cluster.start(0)
    with synod_cluster.client() as log:
        for _ in range(later_entries):
            log.append("not for the database")
    assert start().select() == [[10]]
    assert len(list(tmp_path.glob("0.db.*"))) == 1


def test_a_retry_after_a_restart_gets_the_first_result(start):
    take, overdraw = ["UPDATE stock SET count = count - 1 RETURNING count"], ["UPDATE stock SET count = -1"]
    server = start()
    server.execute(*CREATE, key="forgotten")
    results = [server.execute(take, key="take"), server.execute(overdraw, key="overdraw")]
    assert results[0] == {"rows": [[[9]]]}
    server.kill()
    with closing(sqlite3.connect(server.path, isolation_level=None)) as file:
        file.execute("DELETE FROM synod_results WHERE entry = 1")
    server = start()
    assert [server.execute(take, key="take"), server.execute(overdraw, key="overdraw")] == results
    assert (server.execute(*CREATE, key="forgotten")["applied"], server.status) == (1, 410)
    assert "CONFLICT/KEY" in server.execute(overdraw, key="take")["error"]
    assert server.status == 400
    assert server.select() == [[9]]


def test_a_new_replica_catches_up_before_it_listens(synod_cluster, synod_log, start):
    synod_log.append_many([json.dumps(CREATE), *[json.dumps([["SELECT 1"]])] * 300], type="sql")
    synod_cluster.scale(2)
    server = start(1)
    server.kill()
    with closing(sqlite3.connect(server.path)) as file:
        assert file.execute("SELECT last FROM synod_position").fetchone() == (301,)


def apply(database, index, *statements):
    time = datetime.fromtimestamp(index, UTC)
    return database.apply(SimpleNamespace(index=index, time=time, payload=json.dumps(statements)))


def test_a_snapshot_has_the_state_of_its_moment(tmp_path):
    with closing(Database(tmp_path / "db", "log")) as database, closing(database.scratch()) as scratch:
        apply(database, 1, *CREATE)
        digest, snapshot = database.digest(), database.snapshot()
        apply(database, 2, TAKE)
        with closing(snapshot):
            scratch.restore_from(io.BytesIO(b"".join(snapshot)))
        assert scratch.digest() == digest != database.digest()
        apply(scratch, 2, TAKE)
        assert scratch.digest() == database.digest()
    assert [file.name for file in tmp_path.iterdir()] == ["db"]


def test_a_failed_restore_leaves_the_database_alone(tmp_path):
    class Interrupted(io.BytesIO):
        def read(self, size):
            if chunk := super().read(size):
                return chunk
            raise OSError("the download has failed")

    with closing(Database(tmp_path / "db", "log")) as database:
        apply(database, 1, *CREATE)
        state = b"".join(database.snapshot())
        apply(database, 2, TAKE)
        digest = database.digest()
        for stream in (Interrupted(state), io.BytesIO(state[:5000]), io.BytesIO(b"no database"), io.BytesIO()):
            with pytest.raises((OSError, sqlite3.Error)):
                database.restore_from(stream)
            assert (database.digest(), database.position()) == (digest, ("log", 2))


def test_the_digest_notices_a_changed_apply_outside_the_sampled_rows(tmp_path):
    class Rounding(Database):
        def run(self, authorizer, sql, *parameters):
            return super().run(authorizer, sql, *map(round, parameters))

    with closing(Database(tmp_path / "old", "log")) as old, closing(Rounding(tmp_path / "new", "log")) as new:
        for database in (old, new):
            apply(database, 1, *CREATE, *[["INSERT INTO stock VALUES (1)"]] * 100)
            odd_tables = ['CREATE TABLE "a""b" (x PRIMARY KEY) WITHOUT ROWID'], ["CREATE TABLE texts (x)"]
            assert "rows" in apply(database, 2, *odd_tables, ["INSERT INTO texts VALUES (CAST(x'ff' AS TEXT))"])
        assert old.digest() == new.digest()
        for database in (old, new):
            apply(database, 3, ["UPDATE stock SET count = ? WHERE rowid = 1", 1.5])
        assert old.digest() != new.digest()
