"""An application in each of the four SDKs, which runs through an upgrade: sdks.py [--allow-errors] SOCKET...

The applications are the adapters of the conformance suite, at first those of the last release. Each has a writer, a
worker, a holder of a lock, a projection and a replica. Each line of the input is a command, and gets one line of output:

    advance           waits until every application has done all of that again
    upgrade SOCKET... replaces one application after the other by this version's, while the others continue
    finish            stops them, compares the log with what they have seen, and prints the counts as JSON
"""

import argparse
import itertools
import json
import os
import subprocess
import sys
import threading
import time
import traceback
from collections import Counter
from concurrent.futures import Future
from pathlib import Path
from subprocess import PIPE

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
#: Seconds for each request. They outlast the restart of a pod.
TIMEOUT = 180
#: Milliseconds of a job's lease and of the lock's TTL.
LEASE_MS = 30_000
QUEUE, LOCK = "upgrade/tasks", "upgrade/turn"
TASKS = [{"types": ["task"]}]
#: The tag of a job's result, which has the job's payload.
DONE = "done:task"


def output_of(*command):
    return subprocess.check_output(command, text=True).strip()


def adapters(is_old):
    """The command of each SDK's adapter."""
    tree = Path(output_of(HERE / "baseline", "source")) if is_old else ROOT
    # Only the dependencies of the Python SDK come from this environment.
    python = output_of(ROOT / "sdk/python/install")
    built = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "debug/conformance-rust"
    return {
        "rust": [output_of(HERE / "baseline", "conformance-rust") if is_old else built],
        "go": [tree / "sdk/go/conformance"],
        "typescript": [tree / "sdk/typescript/conformance"],
        "python": ["env", f"PYTHONPATH={tree}/sdk/python/src", python, tree / "sdk/python/conformance.py"],
    }


class CallError(Exception):
    pass


class Adapter:
    def __init__(self, command, socket):
        environment = os.environ | {"SYNOD_SOCKET": socket}
        self.process = subprocess.Popen(command, env=environment, text=True, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        self.ids, self.responses = itertools.count(1), {}
        for target in (self.receive, self.show_warnings):
            threading.Thread(target=target, daemon=True).start()

    def show_warnings(self):
        """The machine has no query, so it warns of every entry that is not a command."""
        for line in self.process.stderr:
            if "invalid" not in line:
                sys.stderr.write(line)

    def receive(self):
        for response in map(json.loads, self.process.stdout):
            self.responses.pop(response["id"]).set_result(response)

    def call(self, call, **arguments):
        number = next(self.ids)
        future = self.responses[number] = Future()
        timeout = {} if call.startswith("worker_") else {"timeout_ms": 1000 * TIMEOUT}
        request = {"id": number, "call": call, "args": timeout | arguments}
        print(json.dumps(request), file=self.process.stdin, flush=True)
        response = future.result(2 * TIMEOUT)
        if "error" in response:
            raise CallError(f"{call}: {response['error']}")
        return response["ok"]

    def close(self):
        self.process.stdin.close()
        assert self.process.wait(TIMEOUT) == 0


class Application:
    """What one language has seen, in all of its processes."""

    def __init__(self, language):
        self.language = language
        self.numbers = itertools.count()
        self.rounds = self.jobs = 0
        #: The index and text of each acknowledged entry, and the time of the acknowledgement.
        self.acknowledged = []
        #: For each value that the replica has set, the value before it.
        self.previous = {}
        self.position, self.projected = None, []
        self.errors = 0

    def start(self, command, socket, **machine):
        self.adapter, self.is_stopping = Adapter(command, socket), threading.Event()
        self.adapter.call("queue_create", name=QUEUE, query=TASKS, lease_ms=LEASE_MS, max_attempts=1_000)
        # All replicas apply the same commands, but each language has its own format of snapshots.
        self.adapter.call("machine_start", name=f"upgrade/{self.language}", checkpoint_every=200, **machine)
        self.adapter.call("worker_start", name=QUEUE, concurrency=2)
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def pause(self):
        self.is_stopping.set()
        self.thread.join()

    def stop(self):
        self.pause()
        self.jobs += self.adapter.call("worker_stop")["finished"]
        self.adapter.call("machine_stop")
        self.adapter.close()

    def run(self):
        while not self.is_stopping.wait(0.4):
            try:
                for action in (self.write, self.hold_lock, self.propose, self.project):
                    action(f"{self.language} {next(self.numbers)}")
                self.rounds += 1
            except CallError as error:
                print(f"{self.language}: {error}", file=sys.stderr)
                self.errors += 1

    def append(self, entry, **options):
        index = self.adapter.call("append", entries=[entry], **options)["first_index"]
        self.acknowledged.append((index, entry["text"], time.monotonic()))

    def write(self, text):
        self.append({"text": text, "type": "task", "headers": {"result": DONE}})

    def hold_lock(self, text):
        token = self.adapter.call("lock_acquire", name=LOCK, ttl_ms=LEASE_MS)["token"]
        try:
            self.append({"text": f"{token} {text}", "type": "turn"}, lock=token)
        finally:
            self.adapter.call("lock_release", lock=token)

    def propose(self, text):
        self.previous[text] = self.adapter.call("machine_propose", command={"set": ["last", text]}).get("result")

    def project(self, _=None):
        stored = {"position": self.position} if self.position else {}
        model = self.adapter.call("project", query=TASKS, name=f"upgrade/{self.language}", **stored)
        self.position = model["position"]
        self.projected += [entry["index"] for entry in model.get("entries") or []]


def wait_until(what, condition):
    deadline = time.monotonic() + 2 * TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)


def advance(applications):
    enough = [(application, application.rounds + 2) for application in applications]
    wait_until("the applications to continue", lambda: all(each.rounds >= rounds for each, rounds in enough))


def upgrade(applications, sockets):
    commands = adapters(is_old=False)
    for application, socket in zip(applications, itertools.cycle(sockets)):
        print(f"upgrading the SDK for {application.language}", file=sys.stderr)
        application.stop()
        application.start(commands[application.language], socket, digest=True)
        advance(applications)


def violations(application, log):
    """How often each promise is broken, by the log that this application reads."""
    texts = {entry["index"]: entry.get("text", "") for entry in log}
    tasks = {entry["index"]: entry["text"] for entry in log if entry.get("type") == "task"}
    turns = [entry["text"] for entry in log if entry.get("type") == "turn"]
    results = Counter(entry["text"] for entry in log if DONE in (entry.get("tags") or []))
    values = [json.loads(text)["set"][1] for text in texts.values() if text.startswith('{"set"')]
    before = dict(zip(values, [None, *values], strict=False))
    tokens = [int(text.split()[0]) for text in turns]
    written = [*tasks.values(), *turns, *values]
    last = application.adapter.call("machine_query", key="last")["value"]
    return {
        "lost": sum(texts.get(index) != text for index, text, _ in application.acknowledged),
        "duplicated": len(written) - len(set(written)),
        "jobs_without_one_result": sum(results[text] != 1 for text in tasks.values()),
        "appends_of_former_holders": sum(second < first for first, second in itertools.pairwise(tokens)),
        "wrong_projections": int(application.projected != list(tasks)),
        "wrong_results": sum(before.get(value, value) != result for value, result in application.previous.items()),
        "wrong_replicas": int(last != values[-1]),
    }


def finish(applications, allows_errors):
    for application in applications:
        application.pause()
    first = applications[0].adapter
    wait_until("the last jobs", lambda: not first.call("queue_get", name=QUEUE).get("backlog"))
    broken = Counter()
    for application in applications:
        application.project()
        log = application.adapter.call("read", **{"from": 1})["entries"]
        broken.update(violations(application, log))
        application.stop()
    times = sorted(at for application in applications for _, _, at in application.acknowledged)
    errors = sum(application.errors for application in applications)
    counts = {
        "acknowledged": {application.language: len(application.acknowledged) for application in applications},
        "jobs": len(applications[0].projected),
        "jobs_run": {application.language: application.jobs for application in applications},
        "commands": sum(len(application.previous) for application in applications),
        "errors": errors,
        "longest_pause_ms": round(1000 * max(second - first for first, second in itertools.pairwise(times))),
    }
    assert not any(broken.values()), broken
    assert all(counts["jobs_run"].values()), counts
    assert allows_errors or not errors, "an application has seen an error"
    return counts | broken


def exit_at_once(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--allow-errors", action="store_true", help="members are killed, so requests may fail")
    parser.add_argument("sockets", nargs="+")
    arguments = parser.parse_args()
    threading.excepthook = exit_at_once
    applications = []
    for (language, command), socket in zip(adapters(is_old=True).items(), itertools.cycle(arguments.sockets)):
        applications.append(Application(language))
        applications[-1].start(command, socket)
    for line in sys.stdin:
        match line.split():
            case ["advance"]:
                response = advance(applications)
            case ["upgrade", *sockets]:
                response = upgrade(applications, sockets)
            case ["finish"]:
                response = finish(applications, arguments.allow_errors)
            case _:
                sys.exit(f"unknown command: {line}")
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    main()
