import os

import click

from uring.cli.output import show
from uring.cli.parameter_types import Duration, UserFile
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.core.keyspace.limits import VALUE_BYTES_MAX
from uring.core.recipes.argument_checks import TTL_SECONDS_MAX, TTL_SECONDS_MIN
from uring.errors import UringError
from uring.utils.inputs.files import read_limited

if_revision_option = click.option(
    "--if-revision",
    type=click.IntRange(1),
    metavar="N",
    help="Fail unless the key has this revision.",
)


@click.command()
@click.argument("key")
@click.argument("value")
@click.option(
    "--ttl",
    type=Duration(TTL_SECONDS_MIN, TTL_SECONDS_MAX),
    help="Delete the key after this time, such as 90 (seconds), 5m or 7d.",
)
@click.option("--lease", type=click.IntRange(1), metavar="ID", help="Attach the key to this lease.")
@click.option("--if-absent", is_flag=True, help="Fail if the key already exists.")
@if_revision_option
@with_client
def put(
    client: Client,
    settings: Settings,
    key: str,
    value: str,
    ttl: float | None,
    lease: int | None,
    if_absent: bool,
    if_revision: int | None,
) -> None:
    """Store VALUE under KEY.  If VALUE is "-", read it from standard input."""
    if if_absent and if_revision is not None:
        raise click.UsageError("--if-revision and --if-absent are mutually exclusive")
    if ttl is not None and lease is not None:
        raise click.UsageError("--ttl and --lease are mutually exclusive")
    if value == "-":
        pipe = UserFile("rb").convert("-", None, None)
        data = read_limited(pipe, "the value in the standard input", VALUE_BYTES_MAX)
    else:
        data = os.fsencode(value)
    attached = lease or 0 if ttl is None else client.grant(ttl)
    try:
        revision = client.put(key, data, revision=if_revision, absent=if_absent, lease=attached)
    except UringError as error:
        if ttl is not None and error.definite:
            client.revoke(attached)
        raise
    show(settings, {"key": key, "revision": revision, "lease": attached})
