"""The client that protocol.py describes, with HTTP/1.1 and JSON from Python's standard library."""

import json
import os
import socket
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse
from io import BufferedReader, RawIOBase
from itertools import islice, takewhile
from typing import Any
from urllib.parse import urlencode

from protocol import Call, serve


class Connection(HTTPConnection):
    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(60)
        self.sock.connect(os.environ["SYNOD_SOCKET"])


class Chunks(RawIOBase):
    """A response whose reads return what has arrived, and do not wait for more."""

    def __init__(self, response: HTTPResponse) -> None:
        self._response = response

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        chunk = self._response.read1(len(buffer))
        buffer[: len(chunk)] = chunk
        return len(chunk)


connection = Connection("synod")


def send(method: str, path: str, body: object = None, **parameters: object) -> Any:
    """Sends a string as it is, and any other body as JSON."""
    url = f"/v1/{path}?{urlencode(parameters)}"
    if body is None or isinstance(body, str):
        connection.request(method, url, body)
    else:
        connection.request(method, url, json.dumps(body), {"content-type": "application/json"})
    response = connection.getresponse()
    if response.status >= 300:
        raise RuntimeError(f"{method} {url}: {response.read().decode()}")
    return json.load(response)


def events(path: str, **parameters: object) -> Iterator[Any]:
    with closing(Connection("synod")) as stream:
        stream.request("GET", f"/v1/{path}?{urlencode(parameters)}")
        # Without a buffer, reading the lines of a chunked response would take longer than all else.
        for line in BufferedReader(Chunks(stream.getresponse())):
            if line.startswith(b"data:"):
                yield json.loads(line.removeprefix(b"data:"))


def append(call: Call, **fields: object) -> int:
    entries = [{"text": text, "tags": [call.name], **fields} for text in call.texts]
    return send("POST", "entries", {"entries": entries})["last_index"]


def read(call: Call) -> int:
    entries: list[Any] = []
    while len(entries) < call.count:
        page = send("GET", "entries", limit=call.count - len(entries), **{"from": call.number + len(entries)})
        entries += page["entries"]
    return sum(len(entry["text"]) for entry in entries)


def subscribe(call: Call) -> int:
    entries = events("entries/stream", **{"from": call.number})
    return sum(len(entry["text"]) for entry in islice(entries, call.count))


def load_entries(tag: str) -> list[Any]:
    page = send("GET", f"streams/{tag}")
    entries = page["entries"]
    while page.get("more"):
        page = send("GET", f"streams/{tag}", position=page["position"])
        entries += page["entries"]
    return entries


def decide(call: Call) -> int:
    entries = load_entries(call.name)
    send("POST", f"streams/{call.name}", call.texts[0], expected=entries[-1]["index"])
    return len(entries)


def count_listed(path: str, field: str, **parameters: object) -> int:
    page = send("GET", path, **parameters)
    count = len(page[field])
    while page["next"]:
        page = send("GET", path, after=page["next"], position=page["position"], **parameters)
        count += len(page[field])
    return count


def watch(call: Call) -> int:
    # An event that is no row says that the copy is complete.
    return sum(1 for _ in takewhile(lambda event: "key" in event, events(f"tables/{call.name}/watch")))


def claim(call: Call) -> int:
    jobs = send("POST", f"queues/{call.name}/claim", max=call.count, wait_ms=5_000)["jobs"]
    settled = send("POST", f"queues/{call.name}/ack", {"receipts": [job["receipt"] for job in jobs]})
    return len(jobs) - len(settled["lost"])


def status(call: Call) -> int:
    queue = send("GET", f"queues/{call.name}")["queue"]
    return queue["backlog"] + queue["scheduled"]


def lock(call: Call) -> int:
    token = send("POST", f"locks/{call.name}/acquire", holder="width")["lock"]["token"]
    send("POST", f"locks/{call.name}/release", token=token)
    return token


def schedule(call: Call) -> int:
    config = {"cron": "0 0 29 2 *", "entry": {"text": call.texts[0]}}
    return send("PUT", f"schedules/{call.name}", {"config": config})["created"]


serve(
    {
        "append": append,
        "append_many": append,
        "delay": lambda call: append(call, delay_ms=call.number * 1_000),
        "read": read,
        "subscribe": subscribe,
        "load": lambda call: sum(len(entry["text"]) for entry in load_entries(call.name)),
        "streams": lambda call: count_listed("streams", "streams", category=call.name),
        "decide": decide,
        "get": lambda call: len(send("GET", f"tables/{call.name}/rows", keys=call.key)["rows"][0]["text"]),
        "put": lambda call: send("PUT", f"tables/{call.name}/row", call.texts[0], key=call.key)["last_index"],
        "rows": lambda call: count_listed(f"tables/{call.name}", "rows"),
        "watch": watch,
        "claim": claim,
        "status": status,
        "jobs": lambda call: len(send("GET", f"queues/{call.name}/jobs", limit=call.count)["jobs"]),
        "lock": lock,
        "advance": lambda call: send("POST", f"consumers/{call.name}/advance", index=call.number)["index"],
        "schedule": schedule,
    }
)
