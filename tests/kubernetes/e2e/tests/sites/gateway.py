"""Makes the pods of one local Kubernetes cluster reachable from another, as a load balancer for each pod would.

Usage: gateway.py NEAR_NAMESPACE FAR_NAMESPACE POD=ADDRESS...

It listens on each ADDRESS in the near network namespace, and connects to that pod in the far one. Standard input has lines
of a pod's name and its present address. All bytes are delayed by half of a round trip of 40 ms.
"""

import asyncio
import contextlib
import functools
import os
import socket
import sys
import time
from pathlib import Path

DELAY_SECONDS = 0.020
PORTS = (7400, 7401)


def enter(namespace: str) -> None:
    """Sockets that are created from now on belong to this network namespace."""
    with Path("/run/netns", namespace).open("rb") as file:
        os.setns(file, os.CLONE_NEWNET)


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copies one direction of a connection, and then closes it."""
    delayed: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def receive() -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                delayed.put_nowait((time.monotonic() + DELAY_SECONDS, data))
        delayed.put_nowait((time.monotonic() + DELAY_SECONDS, b""))

    receiving = asyncio.create_task(receive())
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while True:
            due, data = await delayed.get()
            await asyncio.sleep(due - time.monotonic())
            if not data:
                break
            writer.write(data)
            await writer.drain()
    receiving.cancel()


async def relay(pods: dict[str, str], pod: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Serves one connection. It is closed at once if the pod does not run."""
    try:
        far_reader, far_writer = await asyncio.wait_for(asyncio.open_connection(pods[pod], port), 1)
    except OSError, KeyError:
        writer.close()
        return
    await asyncio.gather(forward(reader, far_writer), forward(far_reader, writer))


async def main(near: str, far: str, *listed: str) -> None:
    """Relays until standard input ends."""
    pods: dict[str, str] = {}
    enter(near)
    for pod, _, address in (entry.partition("=") for entry in listed):
        for port in PORTS:
            await asyncio.start_server(functools.partial(relay, pods, pod, port), sock=socket.create_server((address, port)))
    enter(far)
    while line := await asyncio.to_thread(sys.stdin.readline):
        pod, _, address = line.strip().partition(" ")
        if address:
            pods[pod] = address


asyncio.run(main(*sys.argv[1:]))
