import click

from uring.cli.output import show, show_list
from uring.cli.parameter_types import KEY_PREFIX
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.core.recipes import assignments, checkpoints, partitions, problems, rate_limits
from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.schedules import keys as schedules

PRESETS = {
    "jobs": (
        schedules.PREFIX,
        timers.PREFIX,
        assignments.PREFIX,
        partitions.PREFIX,
        *checkpoints.PREFIXES,
        rate_limits.PREFIX,
        problems.PREFIX,
    )
}
"""The key prefixes of each --preset."""


@click.group()
def token() -> None:
    """Manage access tokens.  Once any token exists, every client needs one."""


@token.command()
@click.argument("name")
@click.option(
    "--role",
    type=click.Choice(["read", "write", "admin"]),
    help="The token's permissions.  Required without --preset, which implies write.",
)
@click.option(
    "--preset",
    type=click.Choice(list(PRESETS)),
    help="Limit access to the keys of schedules, timers, items, partitions, checkpoints, rate "
    "limits and problem reports.  Add --prefix for the program's own keys and locks.",
)
@click.option(
    *("--prefix", "prefixes"),
    type=KEY_PREFIX,
    multiple=True,
    help="Limit access to keys with this prefix.  Repeatable.",
)
@click.option(
    "--certificate",
    is_flag=True,
    help="Grant the role to the client certificate whose common name is NAME, instead of "
    "creating a secret.",
)
@with_client
def add(
    client: Client,
    settings: Settings,
    name: str,
    role: str | None,
    preset: str | None,
    prefixes: tuple[str, ...],
    certificate: bool,
) -> None:
    """Create a token for the user or program NAME.  The token is shown only once."""
    if preset is not None:
        prefixes = tuple(dict.fromkeys([*PRESETS[preset], *prefixes]))
    elif role is None:
        raise click.UsageError("pass --role, or --preset jobs for a program that runs jobs")
    made = client.add_token(role or "write", name, prefixes, certificate)
    show(settings, made, made["id" if certificate else "token"])


@token.command("list")
@with_client
def list_(client: Client, settings: Settings) -> None:
    """List the tokens, without their secrets."""
    found = client.tokens()
    fields = ("id", "name", "role", "created")
    rows = (
        [
            *(each[name] for name in fields),
            "certificate" if each.get("certificate") else "secret",
            " ".join(each["prefixes"]),
        ]
        for each in found
    )
    show_list(settings, found, rows, *fields, "proof", "prefixes")


@token.command()
@click.argument("token_id", metavar="ID")
@click.option(
    "--disable-auth",
    is_flag=True,
    help="Remove all other tokens too.  Local clients and those with a certificate then have full "
    "access.  So has every other client of a node with --insecure.",
)
@with_client
def remove(client: Client, settings: Settings, token_id: str, disable_auth: bool) -> None:
    """Remove a token, other than the last admin token.  ID is the token's part before the dot."""
    client.remove_token(token_id, disable_auth=disable_auth)
    show(settings, {"id": token_id})
