"""What the driver and the client of an interface say to each other, in lines of JSON.

A client takes the socket from SYNOD_SOCKET, and first prints the names of its operations. Each line of its input then has an
`operation`, a list of `calls` and a number of `seconds`. The client makes the calls one after another, until they or the seconds
are used up, and prints their `results` and the `seconds` that they took. Any error ends the client.

Each result is a number that the driver can check. client_python.py is the reference for what each operation does and returns."""

import json
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class Call:
    """The arguments of an operation, which uses only those that it needs."""

    #: A stream, table, queue, lock, consumer, schedule, machine or folder.
    name: str = ""
    #: The key of a row.
    key: str = ""
    #: An index, or a delay in seconds.
    number: int = 0
    #: A number of entries, rows or jobs.
    count: int = 0
    #: The payloads to append.
    texts: Sequence[str] = ()


type Operation = Callable[[Call], int]


def serve(operations: Mapping[str, Operation]) -> None:
    """The main loop of a client."""
    print(json.dumps(list(operations)), flush=True)
    for line in sys.stdin:
        request = json.loads(line)
        operation, calls = operations[request["operation"]], [Call(**call) for call in request["calls"]]
        results, began = [], time.perf_counter()
        for call in calls:
            results.append(operation(call))
            if time.perf_counter() - began >= request["seconds"]:
                break
        print(json.dumps({"results": results, "seconds": time.perf_counter() - began}), flush=True)
