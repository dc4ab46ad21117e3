"""One process of an application, written as the tutorials show it and with default settings: pod.py ROLE RELEASE FOLDER.

The folder has the application's database. While it has the file "outage", a service on which the application depends is down."""

import sqlite3
import sys
import threading
import time
from contextlib import closing, suppress
from pathlib import Path

import synod

role, release, folder = sys.argv[1], int(sys.argv[2]), Path(sys.argv[3])
# The second release adds a type to the queue, and one to the projection.
JOB_TYPES = ["send-email", "send-sms"][:release]
EVENT_TYPES = ["paid", "refunded"][:release]


def connect():
    return closing(sqlite3.connect(folder / "application.db", timeout=60))


def store(statement, *values):
    with connect() as db, db:
        db.execute(statement, values)


def call_dependency(payload):
    """Fails during an outage. The first call of each role with the payload "hang" never returns."""
    if (folder / "outage").exists():
        raise ConnectionError("the dependency is down")
    if payload == "hang":
        with suppress(FileExistsError):
            (folder / f"{role}-hangs").touch(exist_ok=False)
            threading.Event().wait()


def worker(log):
    def send(job):
        call_dependency(job.entry.text)
        # As in order.py, the first release takes every job for an email.
        kind = job.entry.type if release > 1 else "send-email"
        store("INSERT OR IGNORE INTO sent VALUES (?, ?)", job.entry.index, kind)

    queue = log.queue("messages")
    queue.create(synod.Query(types=JOB_TYPES))
    queue.work(send)


class Report:
    def position(self):
        with connect() as db:
            return db.execute("SELECT position FROM progress").fetchone()[0]

    def apply(self, batch):
        for event in batch.entries:
            call_dependency(event.text)
        with connect() as db, db:
            if not self.swap(db, batch.previous, batch.position):
                return False
            for event in batch.entries:
                if event.tombstone:
                    db.execute("DELETE FROM report WHERE stream = ?", (event.tags[0],))
                else:
                    db.execute("INSERT INTO report VALUES (?, ?, ?)", (event.index, event.type, event.tags[0]))
            return True

    def redact(self, events):
        """The report has no payloads."""

    def reset(self, previous):
        with connect() as db, db:
            if not self.swap(db, previous, ""):
                return False
            db.execute("DELETE FROM report")
            return True

    @staticmethod
    def swap(db, previous, position):
        return db.execute("UPDATE progress SET position = ? WHERE position = ?", (position, previous)).rowcount == 1


def projection(log):
    log.project(synod.Query(types=EVENT_TYPES), Report(), consumer="report")


def watch(log):
    balances = {}
    for update in log.table("balance").watch():
        update.apply_to(balances)
        seen = ",".join(f"{key}={value.decode()}" for key, value in sorted(balances.items()))
        store("INSERT INTO watched VALUES (?, ?)", sys.argv[4], seen)


def holder(log):
    """Numbers invoices without a condition on the stream, so only the lock prevents a duplicate."""
    invoices = synod.Query(types=["invoice"])
    while True:
        with suppress(synod.NotAppendedError, ConnectionError), log.lock("billing").acquire() as held:
            number = sum(1 for entry in log.read(query=invoices) if entry.type == "invoice")
            while not held.lost.wait(0.2):
                call_dependency("")
                number += 1
                log.append(str(number), type="invoice", lock=held)
        time.sleep(0.2)


with synod.Client() as client:
    {"worker": worker, "projection": projection, "watch": watch, "holder": holder}[role](client)
