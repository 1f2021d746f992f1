import click

from uring.cli.output import age, key_text, show, show_list
from uring.cli.parameter_types import Duration
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.core.keyspace.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN

_lease_id = click.argument("lease_id", metavar="ID", type=click.IntRange(1, 2**63 - 1))


@click.group()
def lease() -> None:
    """Manage leases.  If a lease is not renewed in time, its keys are deleted."""


@lease.command("list")
@with_client
def list_(client: Client, settings: Settings) -> None:
    """List all leases, with their TTL in seconds, purpose and first key."""
    found = client.all_leases()
    rows = (
        (
            each["id"],
            f"{each['ttl']:.10g}",
            age(each),
            each["purpose"],
            each["key_count"],
            key_text(each["keys"][0]) if each["keys"] else each["node"],
        )
        for each in found
    )
    show_list(settings, found, rows, "lease", "ttl", "for", "purpose", "keys", "first key")


@lease.command()
@click.argument(
    "ttl", type=Duration(LEASE_TTL_MS_MIN / 1000, LEASE_TTL_MS_MAX / 1000), metavar="DURATION"
)
@with_client
def grant(client: Client, settings: Settings, ttl: float) -> None:
    """Create a lease that lasts DURATION, such as 30 (seconds) or 5m, and print its ID."""
    made = client.grant(ttl)
    show(settings, {"id": made, "ttl": ttl}, made)


@lease.command("keep-alive")
@_lease_id
@with_client
def keep_alive(client: Client, settings: Settings, lease_id: int) -> None:
    """Renew a lease once and print its TTL in seconds."""
    ttl = client.keep_alive(lease_id)
    show(settings, {"id": lease_id, "ttl": ttl}, f"{ttl:g}")


@lease.command("show")
@_lease_id
@with_client
def show_keys(client: Client, settings: Settings, lease_id: int) -> None:
    """Print the keys attached to a lease."""
    keys = client.lease_keys(lease_id)
    show(settings, {"id": lease_id, "keys": keys}, "\n".join(keys) if keys else None)


@lease.command()
@_lease_id
@with_client
def revoke(client: Client, settings: Settings, lease_id: int) -> None:
    """Revoke a lease and delete its keys."""
    client.revoke(lease_id)
    show(settings, {"id": lease_id})
