"""Applications that run through an upgrade, with the SDK of the last release: applications.py [--allow-errors] [SOCKET...]

Each socket gets a writer, a worker, a holder of a lock, a projection and a replica of a counter. Without a socket,
three clients use $SYNOD_SOCKET. The program prints `round N` whenever all of them have advanced again. An entry of the type
`stop` ends it. It then compares the log with what the applications have seen, prints its counts as JSON, and fails
if a promise is broken.
"""

import argparse
import itertools
import json
import os
import sys
import threading
import time
import traceback
from collections import Counter, defaultdict
from dataclasses import dataclass

import synod
from synod.machine import Machine, Replica

#: Seconds of a job's lease and of the lock's TTL. They outlast the restart of a member.
LEASE = 30
#: The part of a lease that is certain to pass on this machine's clock too. The SDK uses the same.
CERTAIN = 0.9
#: Seconds for each request, and for the end of the last jobs.
TIMEOUT = 180
ORDERS = synod.Query(types=["order"])


@dataclass
class Delivery:
    """One run of a job. Times are those of `time.monotonic`."""

    #: The earliest time at which its lease may end.
    lease_end: float
    started: float


class ReadModel:
    """The indexes of the orders, for all projections."""

    def __init__(self):
        self.mutex, self.stored, self.through, self.indexes = threading.Lock(), "", 0, []

    def position(self):
        return self.stored

    def apply(self, batch):
        with self.mutex:
            if batch.previous != self.stored:
                return False
            self.indexes += [entry.index for entry in batch.entries]
            self.stored, self.through = batch.position, batch.through
            return True


class Count(Machine):
    """The number of entries of the type `count`."""

    number = 0

    def apply(self, entry):
        self.number += 1

    def snapshot(self):
        return b"%d" % self.number

    def restore(self, state):
        self.number = int(state)


class Applications:
    def __init__(self, clients):
        self.clients = clients
        self.stop_producers, self.stop_consumers = threading.Event(), threading.Event()
        self.numbers = itertools.count()
        #: When each order was sent, by its payload.
        self.sent = {}
        #: The index and payload of each acknowledged entry, and the time of the acknowledgement.
        self.acknowledged = []
        self.longest_append = 0.0
        self.deliveries = defaultdict(list)
        self.tokens = []
        self.model = ReadModel()
        self.errors = []
        options = {"query": synod.Query(types=["count"]), "checkpoint_name": "upgrade/counter", "checkpoint_every": 20}
        self.counters = {client: Replica(client, Count(), **options) for client in clients}

    def append(self, client, payload, **options):
        began = time.monotonic()
        index = client.append(payload, **options).first_index
        self.acknowledged.append((index, payload, time.monotonic()))
        self.longest_append = max(self.longest_append, time.monotonic() - began)
        return index

    def write(self, client):
        number = next(self.numbers)
        payload = f"order {number}"
        self.sent[payload] = time.monotonic()
        self.append(client, payload, type="order", tags=[f"order:{number % 50}"])

    def work(self, client):
        def ship(job):
            # The lease began after the order was sent.
            delivery = Delivery(self.sent[job.entry.payload.decode()] + CERTAIN * LEASE, time.monotonic())
            self.deliveries[job.entry.index].append(delivery)
            try:
                self.append(client, f"shipped {job.entry.index}", type="shipped", ack=job)
            except synod.SynodError as error:
                # The worker now gives the job back.
                delivery.lease_end = min(delivery.lease_end, time.monotonic())
                self.errors.append(f"ship: {error}")
                raise

        client.queue("upgrade/orders").work(ship, concurrency=4, stop=self.stop_consumers)

    def abandon_job(self, client):
        """Takes a job and never settles it, like a worker that crashes. So some leases span each step of the upgrade."""
        began = time.monotonic()
        for job in client.queue("upgrade/orders").claim(wait=1):
            self.deliveries[job.entry.index].append(Delivery(began + CERTAIN * LEASE, time.monotonic()))

    def hold_lock(self, client):
        with client.lock("upgrade/lock").acquire(ttl=LEASE, timeout=TIMEOUT) as held:
            for step in ("enter", "leave"):
                self.append(client, f"{held.token} {step}", type="guarded", lock=held)
            self.tokens.append(held.token)

    def count(self, client):
        self.counters[client].propose(f"count {next(self.numbers)}", type="count")

    def project(self, client):
        client.project(ORDERS, self.model, consumer="upgrade/view", stop=self.stop_consumers)

    def repeat(self, action, client, stop, pause=0.1):
        def run():
            while not stop.is_set():
                try:
                    action(client)
                except synod.SynodError as error:
                    self.errors.append(f"{action.__name__}: {error}")
                stop.wait(pause)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def run(self):
        """Runs until the log has an entry of the type `stop`, and all orders are shipped and projected."""
        first = self.clients[0]
        orders = first.queue("upgrade/orders")
        orders.create(ORDERS, lease=LEASE, max_attempts=1_000)
        self.write(first)
        self.abandon_job(first)

        producers = [self.repeat(self.abandon_job, first, self.stop_producers, pause=2)]
        consumers = []
        for client in self.clients:
            actions = self.write, self.hold_lock, self.count
            producers += [self.repeat(action, client, self.stop_producers) for action in actions]
            consumers += [self.repeat(action, client, self.stop_consumers) for action in (self.work, self.project)]
        threading.Thread(target=self.print_rounds, daemon=True).start()
        with first.subscribe(1, query=synod.Query(types=["stop"])) as stops:
            next(stops)

        self.stop_producers.set()
        for thread in producers:
            thread.join()
        last_index, deadline = first.tail(), time.monotonic() + TIMEOUT
        while (orders.get().backlog > 0 or self.model.through < last_index) and time.monotonic() < deadline:
            time.sleep(0.2)
        self.stop_consumers.set()
        for thread in consumers:
            thread.join()
        self.counted = [counter.query(lambda count: count.number) for counter in self.counters.values()]

    def print_rounds(self):
        def counts():
            return len(self.sent), len(self.deliveries), len(self.tokens), len(self.model.indexes)

        for number in itertools.count(1):
            before = counts()
            while not all(now >= then + 5 for now, then in zip(counts(), before, strict=True)):
                if self.stop_producers.wait(0.05):
                    return
            print("round", number, flush=True)

    def violations(self, log):
        """How often each promise is broken, by one member's log."""
        # The results of the jobs of `sdks.py` repeat their payloads.
        payloads = {entry.index: entry.payload.decode() for entry in log if "done:task" not in entry.tags}
        copies = Counter(payloads.values())
        orders = [entry.index for entry in log if entry.type == "order"]
        guarded = [int(entry.payload.split()[0]) for entry in log if entry.type == "guarded"]
        repeats = [pair for runs in self.deliveries.values() for pair in itertools.pairwise(runs)]
        return {
            "lost": sum(payloads.get(index) != payload for index, payload, _ in self.acknowledged),
            "duplicated": sum(count - 1 for count in copies.values()),
            "jobs_without_result": sum(f"shipped {index}" not in copies for index in orders),
            "jobs_repeated_early": sum(second.started < first.lease_end for first, second in repeats),
            "appends_of_former_holders": sum(second < first for first, second in itertools.pairwise(guarded)),
            "wrong_projections": int(self.model.indexes != orders),
            "wrong_counters": sum(number != sum(entry.type == "count" for entry in log) for number in self.counted),
        }

    def counts(self):
        times = sorted(at for _, payload, at in self.acknowledged if payload in self.sent)
        return {
            "sdk": synod.__version__,
            "acknowledged": len(self.acknowledged),
            "jobs": len(self.deliveries),
            "jobs_repeated": sum(len(runs) - 1 for runs in self.deliveries.values()),
            "locks": len(self.tokens),
            "projected": len(self.model.indexes),
            "counted": self.counted[0],
            "errors": len(self.errors),
            # The pause is between orders of any writers. The append may have waited for its own member's restart.
            "longest_pause_ms": round(1000 * max(second - first for first, second in itertools.pairwise(times))),
            "longest_append_ms": round(1000 * self.longest_append),
        }


def exit_at_once(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--allow-errors", action="store_true", help="members are killed, so requests may fail")
    parser.add_argument("sockets", nargs="*")
    arguments = parser.parse_args()
    threading.excepthook = exit_at_once
    clients = [synod.Client(socket, timeout=TIMEOUT) for socket in arguments.sockets or [None] * 3]
    applications = Applications(clients)
    applications.run()

    violations = Counter()
    for client in clients:
        with client:
            violations.update(applications.violations(list(client.read(1))))
    counts = applications.counts()
    for error in applications.errors:
        print(error, file=sys.stderr)
    print(json.dumps({**counts, **violations}), flush=True)
    if any(violations.values()):
        sys.exit("a promise is broken")
    if applications.errors and not arguments.allow_errors:
        sys.exit("an application has seen an error")
    if counts["jobs_repeated"] == 0:
        sys.exit("no job was repeated, so the leases were not tested")


if __name__ == "__main__":
    main()
