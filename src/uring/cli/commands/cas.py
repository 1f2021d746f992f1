import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.output import show
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client


@click.command()
@click.argument("key")
@click.argument("value")
@click.option("--check", help="The expected value.  If omitted, the key must not exist.")
@with_client
def cas(client: Client, settings: Settings, key: str, value: str, check: str | None) -> None:
    """Compare and swap: store VALUE under KEY only if KEY has the expected value."""
    # The request is JSON, so fail early with UnicodeEncodeError if an argument is not UTF-8.
    f"{check}{value}".encode()
    swap = client.cas(key, check, value)
    show(settings, {"key": key, "stored": swap.stored, "current": swap.current})
    if not swap.stored:
        there = "does not exist" if swap.current is None else f"has the value {swap.current!r}"
        raise Stop(exit_codes.CONFLICT, f"the key {key!r} {there}")
