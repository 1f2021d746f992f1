"""Decodes JSON from clients.  Invalid input raises a BadRequest that names the bad field."""

import re
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from typing import Any

import msgspec
from msgspec import Raw

from uring.core.recipes.stored_json import decoder
from uring.errors import BadRequest

ADDRESS_BYTES_MAX = 300
_ECHO_MAX = 150
_TOO_LONG = re.compile(r"Expected str of length <= (?P<limit>\d+) - at \$\.?(?P<field>.+)")


def decode[T](data: bytes | Raw, shape: type[T]) -> T:
    """Decode the JSON in ``data`` as the type ``shape``."""
    try:
        return decoder(shape).decode(data)  # type: ignore[arg-type]
    except msgspec.ValidationError as error:
        # Some clients write the integer 5 as 5.0, so decode again and accept whole floats in
        # integer fields.  Do not accept -0.0, because other parsers reject it as an integer.
        if "got `float`" in str(error) and b"-0" not in bytes(data):
            with suppress(msgspec.DecodeError):
                return msgspec.json.decode(bytes(data), type=shape, strict=False)
        raise _bad_request(error, shape) from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        if not bytes(data).strip():
            raise BadRequest("the body is empty; send a JSON object") from None
        raise BadRequest(f"the body is not valid JSON: {error}") from None
    except RecursionError:
        raise BadRequest("the JSON has more levels than any valid request") from None


def convert[T](value: Any, shape: type[T]) -> T:
    """Convert ``value`` to the type ``shape``, parsing strings as numbers or booleans as needed."""
    try:
        return msgspec.convert(value, shape, strict=False)
    except msgspec.ValidationError as error:
        raise _bad_request(error, shape) from None


def _bad_request(error: Exception, shape: Any) -> BadRequest:
    """Convert a msgspec error to a BadRequest.  For an enum field, list the valid values."""
    text = str(error).replace("`", "")
    if len(text) > 2 * _ECHO_MAX:  # it quotes a name or value from the request
        text = f"{text[:_ECHO_MAX]}...{text[-_ECHO_MAX:]}"
    if too_long := _TOO_LONG.fullmatch(text):
        return BadRequest(
            f"the field {too_long['field']} is too long, because its limit is "
            f"{int(too_long['limit']):,} characters; send less data"
        )
    name = text.rpartition(".")[2] if text.startswith("Invalid enum value") else ""
    for component in msgspec.json.schema_components([shape])[1].values() if name else ():
        if values := component.get("properties", {}).get(name, {}).get("enum"):
            text += f"; use one of {', '.join(values)}"
    if text.endswith(("unknown field idempotency_key", "unknown field stamp")):
        text += "; this command needs none, and REST takes it as a header"
    if text.startswith("Object") and text.endswith(".store"):
        text += "; a value is a string, so encode an object as JSON text first"
    return BadRequest(text)


@cache
def _list_of(count_max: int) -> type[Any]:
    """Return a type that splits a JSON array into at most ``count_max`` undecoded elements.

    The obvious alternative, ``list[Raw]`` with a maximum length, parses the whole array before it
    checks the length.  An array of a million small values would then block all other clients.  This
    type rejects such an array early.
    """
    fields = [(f"item{number}", Raw, None) for number in range(count_max)]
    return msgspec.defstruct("List", fields, array_like=True, forbid_unknown_fields=True)


def decode_list(data: bytes, count_max: int) -> Sequence[Raw]:
    """Split a JSON array of 1 to ``count_max`` commands into its undecoded elements."""
    items = (*msgspec.structs.astuple(decode(data, _list_of(count_max))), None)
    count = items.index(None)
    if not count:
        raise BadRequest(f"a list must have 1 to {count_max} commands")
    return items[:count]


def check_address(address: str) -> str:
    """Return ``address`` if it has the form "host:port", otherwise raise BadRequest."""
    host, _, port = address.rpartition(":")
    plain = address.isascii() and address.isprintable() and " " not in address
    if not (host and plain and len(address) <= ADDRESS_BYTES_MAX and port.isdecimal()):
        raise BadRequest('the address must be host:port, such as {"address": "10.0.0.2:8080"}')
    if port.startswith("0") or len(port) > 5 or int(port) > 65535:
        raise BadRequest("a port must be an integer from 1 to 65535")
    if host.strip("[]") in ("0.0.0.0", "::"):
        raise BadRequest(
            f"nodes cannot connect to {host}; give the address that the node advertises"
        )
    return address
