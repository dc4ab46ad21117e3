"""The speed and the memory of an export and an import (docs: operate/move.md).

For each size, a file of tagged entries of 100 bytes is imported and restored. That log is exported whole, from its volume
and from its archive, and the export is imported again. The program fails if a step misses a target.
"""

import argparse
import base64
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

MIN_ENTRIES_PER_SECOND = 200_000
MAX_MEBIBYTES = 256
ENTRIES_PER_STREAM = 10


@dataclass
class Usage:
    """What a command has taken."""

    seconds: float
    mebibytes: float


def write_entries(path: Path, count: int) -> None:
    """Write entries whose payloads are random, so that compression does not flatter the result."""
    generator = random.Random(1)
    streams = max(count // ENTRIES_PER_STREAM, 1)
    with path.open("w") as file:
        for _ in range(count):
            payload = base64.b64encode(generator.randbytes(75)).decode()
            file.write(f'{{"text":"{payload}","type":"placed","tags":["order:{generator.randrange(streams)}"]}}\n')


def run(synod: Path, arguments: str, output: Path) -> Usage:
    """Run an administrator's command in the folder of `output`, which gets what the command prints."""
    start = time.monotonic()
    with output.open("wb") as file:
        command = [str(synod), "admin", *arguments.split()]
        process = subprocess.Popen(command, cwd=output.parent, stdout=file)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != 0:
        sys.exit(f"error: `synod admin {arguments}` has failed")
    return Usage(time.monotonic() - start, usage.ru_maxrss / 1024)


def measure(synod: Path, folder: Path, count: int) -> dict[str, Usage]:
    """Take a log of `count` entries through each step."""
    write_entries(folder / "entries.jsonl", count)
    report, log = folder / "report.json", folder / "log.jsonl"
    steps = {"import of only entries": run(synod, "import entries.jsonl --to first", report)}
    (folder / "entries.jsonl").unlink()
    run(synod, "restore --from first --to volume", report)
    steps["export of an archive"] = run(synod, "export --format log --archive first", log)
    steps["export of a volume"] = run(synod, "export --format log volume", log)
    steps["import of a whole log"] = run(synod, "import log.jsonl --to second -o json", report)
    imported = json.loads(report.read_text())["entries"]
    if imported != count:
        sys.exit(f"error: {imported} of {count} entries have arrived")
    return steps


def main() -> None:
    """Print a row for each size and step."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("synod", type=Path, help="the program to measure")
    parser.add_argument("--entries", type=int, nargs="+", default=[1_000_000, 10_000_000], help="the sizes of the logs")
    options = parser.parse_args()
    misses = 0
    print(f"{'entries':>10}  {'step':<22}  {'entries/s':>9}  {'MiB':>4}")
    for count in options.entries:
        print(f"Measuring {count:,} entries", file=sys.stderr)
        with tempfile.TemporaryDirectory() as folder:
            steps = measure(options.synod.resolve(), Path(folder), count)
        for step, usage in steps.items():
            rate = count / usage.seconds
            is_missed = rate < MIN_ENTRIES_PER_SECOND or usage.mebibytes >= MAX_MEBIBYTES
            misses += is_missed
            print(f"{count:>10,}  {step:<22}  {rate:>9,.0f}  {usage.mebibytes:>4.0f}{'  missed' * is_missed}", flush=True)
    if misses:
        sys.exit(f"error: each step must take {MIN_ENTRIES_PER_SECOND:,} entries a second, in under {MAX_MEBIBYTES} MiB")


if __name__ == "__main__":
    main()
