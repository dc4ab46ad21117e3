"""Writes to examples/sqlite for some seconds, and prints each acknowledged key: python -c THIS_FILE PREFIX PORT.

One thread sends SQL. Another sends the command `put`, which the first release rejects, and which waits during the rollout
of the second one."""

import itertools
import json
import os
import sys
import threading
import time
from contextlib import suppress
from http.client import HTTPException
from urllib.request import urlopen

SECONDS = 10
PAUSE = 0.2


def write(kind: str, prefix: str, port: str) -> None:
    for number in itertools.count():
        row = [f"{kind}/{prefix}/{number}", "written"]
        body = row if kind == "put" else [["INSERT INTO kv VALUES (?, ?)", *row]]
        # A write that fails may be in the log or not, and the test accepts both.
        with suppress(OSError, HTTPException), urlopen(f"http://127.0.0.1:{port}/{kind}", json.dumps(body).encode()):
            os.write(sys.stdout.fileno(), f"{row[0]}\n".encode())
        time.sleep(PAUSE)


for kind in ("sql", "put"):
    threading.Thread(target=write, args=(kind, *sys.argv[1:]), daemon=True).start()
time.sleep(SECONDS)
