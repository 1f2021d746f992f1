from typing import IO, Any

import click

from uring.cli import exit_codes
from uring.cli.commands.get import item_json
from uring.cli.exit_codes import Stop
from uring.cli.json_input import read_document
from uring.cli.output import show_json
from uring.cli.parameter_types import UserFile, name_of
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.errors import BadRequest
from uring.utils.inputs.files import InputError
from uring.utils.inputs.misspellings import quoted, suggestion

_PARTS = ("compare", "then", "else")


def _parts(body: Any, name: str) -> list[Any]:
    """Validate a transaction's JSON, and return its compare, then and else lists."""
    if not isinstance(body, dict):
        raise InputError(name, 'this is not a transaction; use the form {"then": [...]}')
    for field, part in body.items():
        # Do not ignore unknown fields: if "compare" were misspelled, the operations would run
        # unconditionally.
        if field not in _PARTS:
            raise InputError(
                name, f"a transaction has no {quoted(field)}{suggestion(field, _PARTS)}"
            )
        if not isinstance(part, list):
            raise InputError(name, f"{field!r} must be a list in [ ], even for one element")
    return [body.get(field, []) for field in _PARTS]


@click.command()
@click.argument("transaction", type=UserFile("rb"), default="-")
@with_client
def txn(client: Client, settings: Settings, transaction: IO[bytes]) -> None:
    """Run the transaction in the given file or standard input, and print the result as JSON.

    The format is the same as for POST /txn: {"compare": [...], "then": [...], "else": [...]}.  The
    exit code is 3 if a comparison fails.
    """
    name = name_of(transaction)
    parts = _parts(read_document(transaction, name), name)
    try:
        done = client.txn(*parts)
    except BadRequest as error:
        raise InputError(name, str(error)) from None
    results = [None if item is None else item_json(item) for item in done.results]
    show_json({"succeeded": done.succeeded, "revision": done.revision, "results": results})
    if not done.succeeded:
        raise Stop(exit_codes.CONFLICT)
