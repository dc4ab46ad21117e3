"""The client that protocol.py describes, with the program in the first argument. Each call starts one process."""

import json
import subprocess
import sys
from collections.abc import Iterable
from itertools import islice
from typing import Any

from protocol import Call, serve

SYNOD = sys.argv[1]


def run(*words: object, text: str = "") -> list[bytes]:
    """The lines that a command prints."""
    process = subprocess.run([SYNOD, *map(str, words)], input=text.encode(), capture_output=True, check=False)
    if process.returncode != 0:
        sys.exit(process.stderr.decode())
    return process.stdout.splitlines()


def run_json(*words: object) -> Any:
    return json.loads(b"".join(run(*words, "-o", "json")))


def follow(count: int, *words: object) -> list[bytes]:
    """Stops a command when it has printed so many lines, and returns all that it has printed."""
    with subprocess.Popen([SYNOD, *map(str, words)], stdout=subprocess.PIPE) as process:
        assert process.stdout
        lines = list(islice(process.stdout, count))
        process.terminate()
        return [line.rstrip(b"\n") for line in (*lines, *process.stdout)]


def append(call: Call, *words: object, text: str = "") -> int:
    return int(run("append", "--stream", call.name, *words, text=text)[-1])


def total_bytes(lines: Iterable[bytes]) -> int:
    return sum(map(len, lines))


def read(call: Call) -> int:
    return total_bytes(run("read", "--payload-only", "--from", call.number, "--to", call.number + call.count - 1))


def subscribe(call: Call) -> int:
    return total_bytes(follow(call.count, "read", "--payload-only", "--follow", "--from", call.number)[: call.count])


def status(call: Call) -> int:
    queue = run_json("queue", "get", call.name)["queue"]
    return queue["backlog"] + queue["scheduled"]


def restore(call: Call) -> int:
    return run_json("admin", "restore", "--from", call.name, "--to", f"{call.name}-restored")["last_index"]


serve(
    {
        "append": lambda call: append(call, call.texts[0]),
        "submit": lambda call: append(call, text="\n".join(call.texts)),
        "append_many": lambda call: append(call, *call.texts),
        "delay": lambda call: append(call, f"--delay={call.number}s", call.texts[0]),
        "read": read,
        "subscribe": subscribe,
        "load": lambda call: total_bytes(run("read", "--payload-only", "--stream", call.name)),
        "streams": lambda call: len(run("stream", "list", call.name)),
        "get": lambda call: total_bytes(run("table", "get", call.name, call.key)),
        "put": lambda call: int(run("table", "put", call.name, call.key, call.texts[0])[0]),
        "rows": lambda call: len(run("table", "list", call.name)),
        "watch": lambda call: len(follow(call.count, "table", "watch", call.name)),
        "work": lambda call: len(follow(call.count, "queue", "work", call.name, "--concurrency=16", "--", "echo")),
        "status": status,
        "jobs": lambda call: len(run("queue", "jobs", call.name, "--limit", call.count, "-o", "json")),
        "lock": lambda call: int(run("lock", "run", call.name, "--", "printenv", "SYNOD_LOCK_TOKEN")[0]),
        "advance": lambda call: int(run("consumer", "advance", call.name, call.number)[0]),
        "schedule": lambda call: run_json("schedule", "put", call.name, call.texts[0], "--cron=0 0 29 2 *")["created"],
        "export": lambda call: run_json("admin", "export", "--format=parquet", "--to", call.name)["entries"],
        "backup": lambda call: run_json("admin", "backup", "save", call.name)["last_index"],
        "restore": restore,
    }
)
