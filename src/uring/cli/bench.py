"""The command ``uring bench``."""

from __future__ import annotations

import os
from typing import Any

import click

from uring.cli import exit_codes
from uring.cli.bench_load import PERCENTILES, PROGRESS_STEPS, Load
from uring.cli.keys import remove_all
from uring.cli.parameters import Duration, Size
from uring.cli.progress import progress_bar
from uring.cli.run import Settings, Stop, fields, in_reactor, show_json, show_table
from uring.client import Client
from uring.errors import UringError

PREFIX = "uring-bench/"


@click.command()
@click.option("--clients", type=click.IntRange(1, 1000), default=8, show_default=True)
@click.option(
    "--window", type=click.IntRange(1, 1024), default=16, show_default=True,
    help="Requests under way for each client.",
)  # fmt: skip
@click.option(
    "--size", type=Size(2**20), default=100, show_default=True,
    help="Bytes of a value.",
)  # fmt: skip
@click.option(
    "--reads", type=click.IntRange(0, 100), default=50, show_default=True,
    help="Linearizable reads among the requests, in percent.",
)  # fmt: skip
@click.option("--keys", type=click.IntRange(1, 10**6), default=1000, show_default=True)
@click.option("--count", type=click.IntRange(1, 10**9), help="End after so many requests,")
@click.option("--seconds", type=Duration(0.1, 3600), help="or after so long.  [default: 10s]")
@click.option(
    "--prefix", default=PREFIX, show_default=True,
    help="Keys begin with this and a name that nobody has used.",
)  # fmt: skip
@click.option("--clean", is_flag=True, help="Only remove what a run has left there.")
@click.pass_obj
def bench(settings: Settings, /, clients: int, prefix: str, clean: bool, **load: Any) -> None:
    """Put a load on the cluster, over WebSockets, and show how quick it is.

    Its keys are removed afterwards, also after Ctrl-C.  The clients share all endpoints.
    """
    if not prefix:
        raise click.UsageError("--prefix is empty: that would be every key")

    async def remove(reactor: Any) -> None:
        async with settings.client() as client:
            click.echo(f"{await remove_all(client, prefix)} keys removed")

    async def measure(reactor: Any) -> None:
        options = {**load, "reads": load["reads"] / 100, "patience": settings.timeout}
        if load["count"] is None and load["seconds"] is None:
            options["seconds"] = 10.0
        own_prefix = f"{prefix}{os.urandom(6).hex()}/"
        measured = Load(reactor, own_prefix, **options)
        nodes = settings.nodes
        starts = [number % len(nodes) for number in range(clients)]
        everybody = [settings.client(*nodes[start:], *nodes[:start]) for start in starts]
        try:
            with progress_bar("measuring", PROGRESS_STEPS) as measured.advance:
                await measured.run(everybody)
        finally:
            try:
                await _remove(everybody[0], own_prefix)
            finally:
                for each in everybody:
                    await each.close()
        _show(settings, measured, clients)
        if not measured.reading.count + measured.writing.count:
            raise Stop(exit_codes.FAILED, "no request succeeded")

    in_reactor(remove if clean else measure)


async def _remove(client: Client, prefix: str) -> None:
    try:
        await remove_all(client, prefix)
    except UringError:
        click.echo(f"uring: keys are left; uring bench --clean --prefix {prefix}", err=True)
        raise


def _show(settings: Settings, load: Load, clients: int) -> None:
    answered = load.reading.count + load.writing.count
    rate = answered / load.took if load.took else 0.0
    reading, writing = load.reading.json(), load.writing.json()
    if settings.json:
        show_json(
            {
                "clients": clients,
                **fields(load, "window", "size"),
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
