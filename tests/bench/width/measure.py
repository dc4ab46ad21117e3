"""Times each feature through each interface, on logs of two sizes (docs: reference/benchmarks.md, "Run it")."""

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from dataset import Dataset
from features import FEATURES, Feature, Step, WrongResultError, made, require

from synod.testing import Cluster

HERE = Path(__file__).parent
INTERFACES = ["cli", "http", "go", "rust", "python", "typescript"]
#: A smaller log would run out of jobs.
MIN_SIZE = 100_000


@dataclass(frozen=True)
class Measurement:
    feature: str
    interface: str
    size: int
    unit: str
    per_second: float


class Interface:
    """A running client (protocol.py)."""

    def __init__(self, name: str, process: subprocess.Popen[str]) -> None:
        assert process.stdin and process.stdout
        self.name, self._input, self._output = name, process.stdin, process.stdout
        self.operations: list[str] = self._receive()

    def run(self, operation: str, steps: Sequence[Step], seconds: float) -> float:
        """Makes calls for about this time, checks and records their results, and returns the time that they took."""
        request = {"operation": operation, "calls": [vars(step.call) for step in steps], "seconds": seconds}
        print(json.dumps(request), file=self._input, flush=True)
        response = self._receive()
        for step, result in zip(steps, response["results"], strict=False):
            step.result = result
            if step.expected is not None:
                require(f"the result of {operation} through {self.name}", result, step.expected)
        return response["seconds"]

    def _receive(self) -> Any:
        if not (line := self._output.readline()):
            raise WrongResultError(f"the client for {self.name} has ended")
        return json.loads(line)


def start_interface(name: str, socket: str, options: argparse.Namespace, stack: ExitStack) -> Interface:
    commands = {
        "cli": [sys.executable, "-B", HERE / "client_cli.py", options.synod],
        "http": [sys.executable, "-B", HERE / "client_http.py"],
        "go": [options.programs / "go"],
        "rust": [options.programs / "bench-width"],
        "python": [sys.executable, "-B", HERE / "client_python.py"],
        "typescript": ["node", options.programs / "client.mts"],
    }
    environment, pipe = {**os.environ, "SYNOD_SOCKET": socket}, subprocess.PIPE
    process = stack.enter_context(subprocess.Popen(commands[name], stdin=pipe, stdout=pipe, text=True, env=environment))
    stack.callback(process.kill)
    return Interface(name, process)


def measure_rate(feature: Feature, interface: Interface, data: Dataset, seconds: float) -> float:
    steps = list(islice(feature.plan(data, interface.name), feature.calls))
    # The first of several calls is not timed, because it connects, opens a session or fills a cache.
    timed = steps[1:] or steps
    with feature.check(data, steps):
        if len(steps) > 1:
            interface.run(feature.operation, steps[:1], seconds)
        elapsed = interface.run(feature.operation, timed, seconds)
    return sum(step.units or step.result or 0 for step in made(timed)) / elapsed


def measure_size(size: int, options: argparse.Namespace) -> Iterator[Measurement]:
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(3, program=options.synod))
        follower = (cluster.leader() + 1) % 3
        socket, log = str(cluster.sockets[follower]), stack.enter_context(cluster.client(follower))
        data = Dataset(log, size, options.seed, Path(stack.enter_context(TemporaryDirectory(prefix="synod-width-"))))
        print(f"Appending {size:,} entries", file=sys.stderr)
        data.fill(INTERFACES, [options.synod, "append", "--socket", socket])
        interfaces = [start_interface(name, socket, options, stack) for name in options.interface or INTERFACES]
        for number, feature in enumerate(options.features, 1):
            print(f"{size:,} entries, {number} of {len(options.features)}: {feature.title}", file=sys.stderr)
            for interface in interfaces:
                if feature.operation in interface.operations:
                    rate = measure_rate(feature, interface, data, options.seconds)
                    yield Measurement(feature.title, interface.name, size, feature.unit, rate)


def format_rate(rate: float) -> str:
    return f"{rate / 1_000:,.0f}k" if rate >= 10_000 else f"{rate:,.0f}"


def print_table(measurements: Sequence[Measurement], size: int) -> None:
    """Prints a table in Markdown, with aligned columns."""
    interfaces = [name for name in INTERFACES if any(each.interface == name for each in measurements)]
    rows = [["feature", "per second", *interfaces]]
    for title, unit in dict.fromkeys((each.feature, each.unit) for each in measurements):
        rates: dict[str, list[str]] = {name: [] for name in interfaces}
        for each in measurements:
            if each.feature == title:
                rates[each.interface].append(format_rate(each.per_second))
        rows.append([title, unit, *(" / ".join(pair) for pair in rates.values())])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, ["-" * width for width in widths])
    print(f"Each cell has the rate with {size:,} entries in the log, and with {10 * size:,}.\n")
    for row in rows:
        print("|", " | ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)), "|")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="make bench NAME=width",
        description="Times each feature through the CLI, HTTP and each SDK, with one caller at a follower of three "
        "members. It does so for a log of one size, and for one that has ten times as many entries, streams, rows and "
        "jobs. A long stream has a hundredth of the entries. A wrong result ends the run.",
    )
    parser.add_argument("words", nargs="*", metavar="WORD", help="only the features with one of these in their titles")
    parser.add_argument("--synod", default="synod", metavar="PATH", help="the program; by default it is built")
    parser.add_argument("--programs", required=True, type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--interface", action="append", choices=INTERFACES, help="may be repeated; default: all")
    parser.add_argument("--size", type=int, default=MIN_SIZE, help="the smaller log's entries; default: %(default)s")
    parser.add_argument("--seconds", type=float, default=0.3, help="the time for each rate; default: %(default)s")
    parser.add_argument("--seed", type=int, default=1, help="chooses payloads, keys and indexes; default: %(default)s")
    parser.add_argument("-o", "--output", choices=["text", "json"], default="text", help="json: an object per rate")
    options = parser.parse_args()
    options.features = [each for each in FEATURES if any(word in each.title for word in options.words or [""])]
    if not options.features:
        parser.error("no feature has such a title. They are: " + "; ".join(each.title for each in FEATURES))
    if options.size < MIN_SIZE:
        parser.error(f"--size must be at least {MIN_SIZE}")
    return options


def main() -> None:
    options, measurements = parse_options(), []
    try:
        for size in (options.size, 10 * options.size):
            for measurement in measure_size(size, options):
                measurements.append(measurement)
                if options.output == "json":
                    print(json.dumps(asdict(measurement)), flush=True)
    except WrongResultError as error:
        sys.exit(f"error: {error}")
    if options.output == "text":
        print_table(measurements, options.size)


if __name__ == "__main__":
    main()
