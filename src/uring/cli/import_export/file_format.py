"""The file format of ``uring export`` and ``uring import``: one JSON object per key.

Exports contain no lease IDs, so an import recognizes locks by their names.  A key with a ttl counts
as a lock if its name ends in a slash and 16 hexadecimal digits.  If the key's value is empty, the
suffix may have fewer digits.  Where these rules would be wrong, an export overrides them with the
field running.
"""

from base64 import b64decode
from collections.abc import Iterator
from typing import IO, Any

from attrs import field, frozen

from uring.cli.json_input import Place, read_objects
from uring.core.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX
from uring.core.recipes import ephemeral_keys, locks
from uring.core.recipes.argument_checks import TTL_SECONDS_MAX, TTL_SECONDS_MIN
from uring.core.recipes.values import Value, key_bytes, key_to_json, to_json
from uring.utils.inputs.files import InputError
from uring.utils.inputs.misspellings import quoted, suggestion
from uring.utils.inputs.units import format_duration, format_size, parse_duration

FIELDS = frozenset({"key", "value", "ttl", "running"})


@frozen
class KeyRecord:
    """One line of an export."""

    key: str
    value: Value
    ttl: float | None = None
    running: bool | None = None
    """Whether the key belongs to a running process, such as a lock holder or a worker.

    If None, :meth:`is_running` infers the answer from the key's name and TTL.
    """
    place: Place = field(default=(0, 0), eq=False)
    """The record's (line, column) in the file.  The column is 0 if the record starts the line."""

    def is_running(self) -> bool:
        key = key_bytes(self.key)
        if self.running is not None:
            return self.running
        is_lock = self.ttl is not None and locks.resembles_lock_key(key, bool(self.value))
        is_of_router = ephemeral_keys.is_router_key(key, self.ttl is not None)
        return is_lock or is_of_router or ephemeral_keys.is_running(key, 0)

    def json(self) -> dict[str, Any]:
        found = {"key": key_to_json(self.key), "value": to_json(self.value)}
        if self.ttl is not None:
            found["ttl"] = self.ttl
        if self.running is not None:
            found["running"] = self.running
        return found


def read_records(stream: IO[bytes], name: str = "") -> Iterator[KeyRecord]:
    """Yield the records in a file.  Raises InputError at the first invalid record."""
    for (line, column), found in read_objects(stream, name):
        place = (line, 0 if column == 1 else column)
        try:
            record = KeyRecord(_key(found), _value(found), _ttl(found), _running(found), place)
            _refuse_unknown_fields(found)
        except ValueError as problem:
            raise InputError(name, str(problem), *place) from None
        yield record


def _refuse_unknown_fields(found: dict[str, Any]) -> None:
    """Other programs' exports have "key" and "value" too, but in base64."""
    if "mod_revision" in found:
        raise ValueError('this is etcd\'s format, with base64 in it; use "uring copy" instead')
    if unknown := [each for each in found if each not in FIELDS]:
        advice = suggestion(unknown[0], FIELDS) or (
            "; remove it, and if the file is another program's export, write its base64 as "
            '{"base64": "..."}'
        )
        raise ValueError(f"the field {quoted(unknown[0])} is unknown{advice}")


def _required(found: dict[str, Any], name: str) -> Any:
    if name not in found:
        others = [each for each in found if each.strip().lower() == name]
        advice = f"; rename {quoted(others[0])}" if others else ""
        raise ValueError(f"the field {name!r} is missing{advice}")
    return found[name]


def _text_or_bytes(found: dict[str, Any], name: str) -> Value:
    match _required(found, name):
        case str(text):
            return text
        case {"base64": str(text)}:
            try:
                return b64decode("".join(text.split()), validate=True)
            except ValueError:
                raise ValueError(f"the {name} is not valid base64") from None
    raise ValueError(f'the {name} must be a quoted string, or {{"base64": "..."}} for bytes')


def _key(found: dict[str, Any]) -> str:
    given = _text_or_bytes(found, "key")
    key = given.encode() if isinstance(given, str) else given
    if not key:
        raise ValueError("the key is empty")
    if len(key) > KEY_BYTES_MAX:
        raise ValueError(f"the key is larger than the limit of {format_size(KEY_BYTES_MAX)}")
    return key.decode(errors="surrogateescape")


def _value(found: dict[str, Any]) -> Value:
    value = _text_or_bytes(found, "value")
    if len(value.encode() if isinstance(value, str) else value) > VALUE_BYTES_MAX:
        raise ValueError(f"the value is larger than the limit of {format_size(VALUE_BYTES_MAX)}")
    return value


def _ttl(found: dict[str, Any]) -> float | None:
    if found.get("ttl") is None:
        return None
    try:
        ttl = parse_duration(found["ttl"])
    except ValueError as problem:
        raise ValueError(f"the ttl {problem}") from None
    if not TTL_SECONDS_MIN <= ttl <= TTL_SECONDS_MAX:
        least = format_duration(TTL_SECONDS_MIN)
        most = format_duration(TTL_SECONDS_MAX)
        raise ValueError(f"the ttl must be from {least} to {most}; leave it out to keep the key")
    return ttl


def _running(found: dict[str, Any]) -> bool | None:
    running = found.get("running")
    if running is None or isinstance(running, bool):
        return running
    raise ValueError("the field 'running' must be true or false")
