"""A packet router between network namespaces, which delays, limits and drops packets. It needs no netem in the kernel.

Usage: router.py HOSTS RESOLV_CONF

Host i is a namespace with one TUN device, the address 10.9.0.(i+1) and the name ni.test. The last host is the DNS server.
The first line of output has a path for each namespace, for nsenter. Each line of input is a command: the name of a method
in COMMANDS and its arguments, as a JSON array. The response is the line "ok".

The namespaces have no names, and the router ends with its input. So nothing is left behind, however the test ends.
"""

import collections
import ctypes
import fcntl
import heapq
import itertools
import json
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time

CLONE_NEWNS, CLONE_NEWNET = 0x00020000, 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
SUBNET = bytes([10, 9, 0])
# Jumbo frames, because the router's cost is for each packet.
MTU = 9000
# A rate-limited host drops the packets that would wait longer than this, as a switch with a full buffer does.
QUEUE_SECONDS = 0.1
# Packets that are read from one device before the due ones are delivered.
READ_BATCH = 64
COMMANDS = ("set_delay", "set_loss", "set_rate", "set_largest_packet", "black_hole_busiest_connection")


def unshare(flags):
    if ctypes.CDLL(None, use_errno=True).unshare(flags) != 0:
        sys.exit(f"cannot create a namespace, which needs root: {os.strerror(ctypes.get_errno())}")


def create_host(number):
    """Moves this process to a new network namespace. Returns a path to the namespace, and its TUN device."""
    unshare(CLONE_NEWNET)
    namespace = os.open("/proc/self/ns/net", os.O_RDONLY)
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"tun0", IFF_TUN | IFF_NO_PI))
    commands = [
        "link set lo up",
        f"address add 10.9.0.{number + 1}/24 dev tun0",
        # The long queue prevents drops while the router waits for a CPU.
        f"link set tun0 mtu {MTU} txqueuelen 10000 up",
    ]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)
    return f"/proc/{os.getpid()}/fd/{namespace}", device


def use_dns_server(address, path):
    """Replaces /etc/resolv.conf, in a mount namespace that the members enter too."""
    with open(path, "w", encoding="ascii") as file:
        file.write(f"nameserver {address}\n")
    unshare(CLONE_NEWNS)
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "--bind", path, "/etc/resolv.conf"], check=True)


def dns_response(query):
    """An A record for the name ni.test, and no record for any other question."""
    question = query[12 : query.index(0, 12) + 5]
    label = question[1 : 1 + question[0]]
    record = b""
    if question.endswith(b"\x04test\0\0\1\0\1") and label[1:].isdigit():
        # A pointer to the question's name, type A, class IN, a TTL of 5 s, and 4 bytes.
        record = struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + SUBNET + bytes([int(label[1:]) + 1])
    return query[:2] + struct.pack("!5H", 0x8180, 1, 1 if record else 0, 0, 0) + question + record


class Router:
    """The conditions of hosts and links, and the packets in flight."""

    def __init__(self, devices):
        self.devices = devices
        self.delays, self.losses, self.rates, self.largest = {}, {}, {}, {}
        # For each host and direction, when its last queued packet has been transmitted.
        self.busy_until = collections.defaultdict(float)
        # A flow is one direction of a TCP connection: both hosts, and both ports.
        self.flow_bytes = collections.Counter()
        self.dead_flows = set()
        self.in_flight = []
        self.sequence = itertools.count()

    def set_delay(self, one, other, seconds):
        self.delays[one, other] = self.delays[other, one] = seconds

    def set_loss(self, one, other, probability):
        self.losses[one, other] = self.losses[other, one] = probability

    def set_rate(self, host, bytes_per_second):
        self.rates[host] = bytes_per_second

    def set_largest_packet(self, host, size):
        self.largest[host] = size

    def black_hole_busiest_connection(self, source, destination):
        flows = [flow for flow in self.flow_bytes if flow[:2] == (source, destination)]
        busiest = max(flows, key=self.flow_bytes.get)
        _, _, source_port, destination_port = busiest
        self.dead_flows |= {busiest, (destination, source, destination_port, source_port)}

    def receive(self, source, packet):
        is_plain_ipv4 = packet[0] == 0x45
        if not is_plain_ipv4 or packet[16:19] != SUBNET or not 0 < packet[19] <= len(self.devices):
            return
        destination, size = packet[19] - 1, len(packet)
        if random.random() < self.losses.get((source, destination), 0):
            return
        if size > min(self.largest.get(source, MTU), self.largest.get(destination, MTU)):
            return
        if packet[9] == socket.IPPROTO_TCP:
            flow = (source, destination, *struct.unpack_from("!HH", packet, 20))
            if flow in self.dead_flows:
                return
            self.flow_bytes[flow] += size
        sent = time.monotonic()
        for host, direction in (source, "out"), (destination, "in"):
            if host not in self.rates:
                continue
            start = max(sent, self.busy_until[host, direction])
            if start - sent > QUEUE_SECONDS:
                return
            sent = self.busy_until[host, direction] = start + size / self.rates[host]
        arrival = sent + self.delays.get((source, destination), 0)
        heapq.heappush(self.in_flight, (arrival, next(self.sequence), destination, packet))

    def read_device(self, device):
        source = self.devices.index(device)
        for _ in range(READ_BATCH):
            try:
                packet = os.read(device, MTU)
            except BlockingIOError:
                return
            self.receive(source, packet)

    def deliver(self):
        """Delivers the packets that are due. Returns the seconds until the next one is, or None."""
        while self.in_flight:
            remaining = self.in_flight[0][0] - time.monotonic()
            if remaining > 0:
                return remaining
            _, _, destination, packet = heapq.heappop(self.in_flight)
            os.write(self.devices[destination], packet)
        return None


def main():
    hosts = int(sys.argv[1])
    namespaces, devices = zip(*[create_host(number) for number in range(hosts)])
    # The process is still in the last host's namespace.
    dns = socket.socket(type=socket.SOCK_DGRAM)
    dns.bind((f"10.9.0.{hosts}", 53))
    use_dns_server(f"10.9.0.{hosts}", sys.argv[2])
    router = Router(devices)
    print(*namespaces, flush=True)
    while True:
        readable, _, _ = select.select([sys.stdin, dns, *devices], [], [], router.deliver())
        for source in readable:
            if source is sys.stdin:
                # The test waits for each response, so no second line can hide in the buffer.
                line = sys.stdin.readline()
                if not line:
                    return
                name, *arguments = json.loads(line)
                assert name in COMMANDS, name
                getattr(router, name)(*arguments)
                print("ok", flush=True)
            elif source is dns:
                query, client = dns.recvfrom(512)
                dns.sendto(dns_response(query), client)
            else:
                router.read_device(source)


if __name__ == "__main__":
    main()
