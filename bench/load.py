"""Send one kind of request to a server, and print the results as one line of JSON.

    PYTHONPATH=. python -m bench.load websocket 127.0.0.1:8081 --connections 64 --window 16

Each connection has ``window`` unanswered requests, and sends a new one for each response.  The load
ends after --seconds, or on SIGTERM, or with --fill after one put of each key.
"""

from __future__ import annotations

import argparse
import json
import random
import select
import signal
import socket
import struct
import sys
import time
from collections import Counter
from typing import Any

from bench.protocols import PROTOCOLS, Connection, LoadFailed

PREPARED_BYTES = 64 << 20
"""Limit of the values in prepared requests, so that they fit into memory."""
RECEIVED_BYTES = 1 << 16
"""The size of a read.  For a much larger buffer, malloc needs three system calls each time."""
TIMEOUT_SECONDS = 20
_TIMEVAL = struct.pack("ll", TIMEOUT_SECONDS, 0)


def key_name(number: int, size: int) -> str:
    """Return a key of 16 bytes for values of ``size`` bytes, so that values keep their size."""
    return f"{size:05d}-{number:010d}"


def connect(options: argparse.Namespace) -> list[Connection]:
    """Open all connections, and prepare their requests with random keys."""
    chance, keys, count = random.Random(options.seed), range(options.keys), options.connections
    if options.fill:
        numbers = chance.sample(keys, len(keys))
    else:
        prepared = min(len(keys), PREPARED_BYTES // options.value)
        numbers = chance.choices(keys, k=max(prepared, count * options.window))
    value = None if options.get else "v" * options.value
    protocol = PROTOCOLS[options.protocol]
    host, _, port = options.address.rpartition(":")
    connections = []
    for first in range(count):
        sock = socket.create_connection((host, int(port)), timeout=TIMEOUT_SECONDS)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        names = [key_name(number, options.value) for number in numbers[first::count]]
        requests = [protocol.request(name, value) for name in names]
        connections.append(protocol(sock, requests))
        # Python's time-out would add a system call to each read and write.
        sock.settimeout(None)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, _TIMEVAL)
    return connections


class Load:
    """A load from its first request to its last response."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._connections = {each.sock.fileno(): each for each in connect(options)}
        self._window: int = options.window
        self._left = dict.fromkeys(self._connections, sys.maxsize)
        """The number of requests that each connection may still send."""
        if options.fill:
            for first, number in enumerate(self._connections):
                self._left[number] = len(range(first, options.keys, options.connections))
        self._begin = time.perf_counter() + options.warm
        self._end = sys.maxsize if options.fill else self._begin + options.seconds
        self._times: Counter[float] = Counter()
        """The number of responses for each response time in seconds, without the warm-up."""
        self._sent = 0

    def stop(self) -> None:
        """Send no more requests."""
        self._end = min(self._end, time.perf_counter())

    def run(self) -> dict[str, Any]:
        """Run until all requests are answered.  Raises :exc:`LoadFailed`."""
        poll = select.epoll()
        answered, cpu = 0, time.process_time()
        now = time.perf_counter()
        for number in self._connections:
            poll.register(number, select.EPOLLIN)
            self._send(number, self._window, now)
        while answered < self._sent:
            ready = poll.poll(TIMEOUT_SECONDS)
            if not ready:
                raise LoadFailed(f"{self._sent - answered} requests were not answered")
            for number, _ in ready:
                connection = self._connections[number]
                data = connection.sock.recv(RECEIVED_BYTES)
                if not data:
                    raise LoadFailed("the server closed a connection")
                now = time.perf_counter()
                samples = connection.receive(data, now)
                done = sum([count for _, count in samples])
                answered += done
                if now < self._end:
                    self._send(number, done, now)
                    if now >= self._begin:
                        for seconds, count in samples:
                            self._times[round(seconds, 5)] += count
        seconds = max(1e-9, min(now, self._end) - self._begin)
        return {
            "sent": self._sent,
            "rate": self._times.total() / seconds,
            "p50_ms": 1000 * percentile(self._times, 50),
            "p99_ms": 1000 * percentile(self._times, 99),
            "generator_cpu": (time.process_time() - cpu) / seconds,
        }

    def _send(self, number: int, wanted: int, now: float) -> None:
        count = min(wanted, self._left[number])
        if count:
            self._left[number] -= count
            self._sent += count
            self._connections[number].send(count, now)


def percentile(times: Counter[float], percent: float) -> float:
    """Return the nearest-rank percentile of ``times``, or 0 if there are none."""
    rank = times.total() * percent / 100
    for value in sorted(times):
        rank -= times[value]
        if rank <= 0:
            return value
    return 0.0


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    found = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    found.add_argument("protocol", choices=PROTOCOLS)
    found.add_argument("address", help="HOST:PORT")
    found.add_argument("--get", action="store_true", help="linearizable reads instead of puts")
    found.add_argument("--fill", action="store_true", help="put each key once")
    found.add_argument("--connections", type=int, default=64)
    found.add_argument("--window", type=int, default=1, help="requests without a response [1]")
    found.add_argument("--seconds", type=float, default=4.0)
    found.add_argument("--warm", type=float, default=0.5, help="seconds before measuring [0.5]")
    found.add_argument("--keys", type=int, default=100_000)
    found.add_argument("--value", type=int, default=256, help="bytes of a value [256]")
    found.add_argument("--seed", type=int, default=1)
    return found


def main() -> None:
    """Run the load, and exit with 1 if it fails."""
    options = parser().parse_args()
    try:
        load = Load(options)
        signal.signal(signal.SIGTERM, lambda *_: load.stop())
        print(json.dumps(load.run()))
    except (LoadFailed, OSError) as problem:
        sys.exit(f"bench.load: {problem}")


if __name__ == "__main__":
    main()
