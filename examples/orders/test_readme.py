"""Runs the walk-through of README.md: its `sh` blocks are commands, and its `text` blocks are output to wait for."""

import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).parent


def walk_through(folder):
    """Returns the language and text of each block, with this folder and with free ports."""
    page = (HERE / "README.md").read_text()
    with socket.create_server(("127.0.0.1", 0)) as service, socket.create_server(("127.0.0.1", 0)) as receiver:
        ours = {"8000": service.getsockname()[1], "9000": receiver.getsockname()[1], "/tmp/orders": folder}
    page = re.sub("|".join(ours), lambda match: str(ours[match[0]]), page)
    return re.findall(r"```(sh|text)\n(.*?)```", page, re.DOTALL)


def wait_for(expected, output):
    deadline = time.monotonic() + 120
    while True:
        printed = output.read_text()
        for failure in ["Traceback", "curl: ", "synod: "]:
            assert failure not in printed, printed
        if expected in printed:
            return
        assert time.monotonic() < deadline, printed
        time.sleep(0.05)


def test_the_walk_through_prints_its_webhooks_and_no_traceback(tmp_path):
    if program := os.environ.get("SYNOD"):
        (tmp_path / "synod").symlink_to(Path(program).resolve())
    env = os.environ | {"PATH": f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}"}
    output = tmp_path / "output"
    # The log is not in tmp_path, which can be too long for the path of a Unix socket.
    with tempfile.TemporaryDirectory() as folder, output.open("w") as file:
        blocks = walk_through(f"{folder}/log")
        assert {language for language, _ in blocks} == {"sh", "text"}
        streams = {"stdin": subprocess.PIPE, "stdout": file, "stderr": file}
        with subprocess.Popen(["bash"], cwd=HERE, env=env, text=True, start_new_session=True, **streams) as shell:
            try:
                for language, text in [*blocks, ("sh", "echo the end"), ("text", "the end")]:
                    if language == "sh":
                        print(text, file=shell.stdin, flush=True)
                    else:
                        for line in text.splitlines():
                            wait_for(line, output)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)
