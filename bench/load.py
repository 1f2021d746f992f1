"""Send one kind of request to a server, and print the results as one line of JSON.

    PYTHONPATH=. python -m bench.load websocket 127.0.0.1:8081 --connections 64 --window 16

Each connection has ``window`` unanswered requests, and sends a new one for each response.  The load
ends after --seconds, or on SIGTERM, or with --fill after one put of each key.
"""

import argparse
import json
import math
import random
import signal
import sys
import time
from collections.abc import Iterator
from itertools import cycle

from bench.protocols import PROTOCOLS
from uring.cli.load_generator.connection import LoadConnection, Request
from uring.cli.load_generator.generator import Load
from uring.errors import UringError
from uring.utils.runtime import threaded

PREPARED_BYTES = 64 << 20
"""Limit of the values in prepared requests, so that they fit into memory."""
PATIENCE_SECONDS = 30


def key_name(number: int, size: int) -> str:
    """Return a key of 16 bytes for values of ``size`` bytes, so that values keep their size."""
    return f"{size:05d}-{number:010d}"


def prepare(options: argparse.Namespace) -> Iterator[Request]:
    """Return requests with random keys.  They are made in advance, which spares the processors."""
    chance, keys = random.Random(options.seed), range(options.keys)
    if options.fill:
        numbers = chance.sample(keys, len(keys))
    else:
        numbers = chance.choices(keys, k=min(len(keys), PREPARED_BYTES // options.value))
    value = None if options.get else "v" * options.value
    request = PROTOCOLS[options.protocol].request
    requests = (request(key_name(number, options.value), value) for number in numbers)
    return requests if options.fill else cycle(list(requests))


def measure(options: argparse.Namespace) -> dict[str, float]:
    """Run the load, and return its figures.  Raises UringError."""
    runtime = threaded.ThreadedRuntime()
    network = runtime.network(None, None)

    async def connect(timeout: float) -> LoadConnection:
        connection = PROTOCOLS[options.protocol](runtime, options.address)
        await connection.open(network, {}, timeout)
        return connection

    load = Load(
        runtime,
        prepare(options),
        options.window,
        count=options.keys if options.fill else math.inf,
        seconds=math.inf if options.fill else options.seconds,
        patience=PATIENCE_SECONDS,
        warm_up=options.warm,
        is_strict=True,
    )
    signal.signal(signal.SIGTERM, lambda *_: load.stop())
    used = time.process_time()
    threaded.run(load.run([connect] * options.connections))
    latencies = load.latencies["read" if options.get else "write"]
    return {
        "sent": load.sent,
        "rate": load.rate,
        "p50_ms": 1000 * latencies.percentile(50),
        "p99_ms": 1000 * latencies.percentile(99),
        "generator_cpu": (time.process_time() - used) / (load.took + options.warm),
    }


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
        print(json.dumps(measure(options)))
    except UringError as problem:
        sys.exit(f"bench.load: {problem}")


if __name__ == "__main__":
    main()
