import math
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import batched, cycle
from random import random, randrange

import click

from uring.cli import exit_codes
from uring.cli.commands.del_ import remove_all
from uring.cli.exit_codes import Stop
from uring.cli.load_generator.connection import LoadConnection, Request
from uring.cli.load_generator.generator import PERCENTILES, PROGRESS_STEPS, Connect, Load
from uring.cli.load_generator.websocket import WebSocketConnection
from uring.cli.output import show_json, show_table
from uring.cli.parameter_types import Duration, Size
from uring.cli.progress import progress_bar
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.results import Item
from uring.client.sync import Client
from uring.client.transport.requests import authorization
from uring.client.wrappers import core_of
from uring.errors import UringError
from uring.utils.runtime import threaded
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.endpoints import endpoint

PREFIX = "uring-bench/"
SECONDS = 10.0
_KEY_END = re.compile(r"[0-9a-f]{12}/[0-9]+\Z")
"""The name of a run, and the number of one of its keys."""
_FILLER = "x"
_BATCH = 1000


@click.command()
@click.option(
    "--clients", type=click.IntRange(1, 1000), default=8, show_default=True,
    help="Number of connections.",
)  # fmt: skip
@click.option(
    "--window", type=click.IntRange(1, 1024), default=16, show_default=True,
    help="Requests in flight per client.",
)  # fmt: skip
@click.option(
    "--size", type=Size(2**20), default=100, show_default=True,
    help="Value size in bytes.",
)  # fmt: skip
@click.option(
    "--reads", type=click.IntRange(0, 100), default=50, show_default=True,
    help="Percentage of requests that are linearizable reads.",
)  # fmt: skip
@click.option(
    "--keys", type=click.IntRange(1, 10**6), default=1000, show_default=True,
    help="Number of distinct keys.",
)  # fmt: skip
@click.option("--count", type=click.IntRange(1, 10**9), help="Stop after this many requests.")
@click.option(
    "--seconds", type=Duration(0.1, 3600),
    help=f"Stop after this time.  [default: {SECONDS:g}s, unless --count is given]",
)  # fmt: skip
@click.option(
    "--prefix", default=PREFIX, show_default=True,
    help="Prefix for the keys.  Each run appends a unique name to this prefix.",
)  # fmt: skip
@click.option(
    "--clean", is_flag=True,
    help="Delete the keys that a killed benchmark left under the prefix, and no others.",
)  # fmt: skip
@with_client
def bench(
    client: Client,
    settings: Settings,
    /,
    clients: int,
    window: int,
    size: int,
    reads: int,
    keys: int,
    count: int | None,
    seconds: float | None,
    prefix: str,
    clean: bool,
) -> None:
    """Benchmark the cluster over WebSockets, using all endpoints.

    The benchmark deletes its keys afterwards, even after Ctrl-C.  Benchmarking can slow down other
    clients, so keep --clients and --window low in production.
    """
    if not prefix:
        raise click.UsageError("--prefix is empty: that would be every key")
    if clean:
        click.echo(f"{_clean(client, prefix)} keys removed")
        return
    prefix += f"{os.urandom(6).hex()}/"
    load = Load(
        threaded.ThreadedRuntime(),
        _requests(prefix, keys, _FILLER * size, reads / 100),
        window,
        count or math.inf,
        seconds or (math.inf if count else SECONDS),
        settings.timeout,
    )
    nodes = settings.nodes
    if settings.is_guess:
        client.status()  # unlike the load's connections, the client first checks who is there
    starts = [number % len(nodes) for number in range(clients)]
    everybody = [_client(load.runtime, settings, nodes[at:] + nodes[:at]) for at in starts]
    try:
        with progress_bar("measuring", PROGRESS_STEPS) as load.advance:
            threaded.run(load.run(everybody))
    finally:
        _remove(client, prefix)
    _show(settings, load, clients, size)
    if not load.answered:
        raise Stop(exit_codes.FAILED, "no request succeeded")


def _requests(prefix: str, keys: int, value: str, reads: float) -> Iterator[Request]:
    while True:
        key = f"{prefix}{randrange(keys)}"
        yield WebSocketConnection.request(key, None if random() < reads else value)


def _client(runtime: Runtime, settings: Settings, nodes: Sequence[str]) -> Connect:
    network = runtime.network(settings.authority, settings.certificate)
    headers = authorization(settings.token_for(nodes))
    endpoints = cycle(map(endpoint, nodes))

    async def connect(timeout: float) -> LoadConnection:
        connection = WebSocketConnection(runtime, next(endpoints))
        await connection.open(network, headers, timeout)
        return connection

    return connect


def _clean(client: Client, prefix: str) -> int:
    """Delete the leftovers under a prefix that an application can share, and count them."""
    leftovers = (item for item in client.keys(prefix) if _is_leftover(item, prefix))
    deletes = (("Delete", {"key": it.key, "if_revision": it.revision}) for it in leftovers)
    return sum(
        reply.expect(200, 404, 412).code == 200
        for batch in batched(deletes, _BATCH, strict=False)
        for reply in client.batch(list(batch))
    )


def _is_leftover(item: Item, prefix: str) -> bool:
    """The prefix is either the one that the run was given, or includes the run's name."""
    end = _KEY_END.search(item.key)
    if end is None or prefix not in (item.key[: end.start()], item.key.rstrip("0123456789")):
        return False
    return isinstance(item.value, str) and not item.value.strip(_FILLER)


def _remove(client: Client, prefix: str) -> None:
    try:
        threaded.run(remove_all(core_of(client), prefix))
    except UringError:
        click.echo(
            "uring: some keys remain; delete them with "
            f"uring bench --clean --prefix {shlex.quote(prefix)}",
            err=True,
        )
        raise


def _show(settings: Settings, load: Load, clients: int, size: int) -> None:
    answered = load.answered
    rate = load.rate
    reading = load.latencies["read"].json()
    writing = load.latencies["write"].json()
    if settings.json:
        show_json(
            {
                "clients": clients,
                "window": load.window,
                "size": size,
                "seconds": round(load.took, 3),
                "requests": answered,
                "per_second": round(rate, 1),
                "reads": reading,
                "writes": writing,
                "errors": dict(load.errors),
            }
        )
        return
    names = ["mean_ms", *(f"p{percent:g}_ms" for percent in PERCENTILES), "max_ms"]
    rows = [
        (name, found["count"], *(f"{found[each]:.2f}" for each in names))
        for name, found in (("read", reading), ("write", writing))
        if found["count"]
    ]
    show_table(rows, "", "requests", *(each.replace("_", " ") for each in names))
    click.echo(f"{answered} requests in {load.took:.1f} s: {rate:.0f} a second")
    for name, number in sorted(load.errors.items()):
        click.echo(f"{number} times {name}", err=True)
