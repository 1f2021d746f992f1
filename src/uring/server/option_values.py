"""Parsing and validation of individual option values.

Every error is a UsageError whose message starts with the option and says how to fix it.
"""

import re
import unicodedata
from collections.abc import Callable
from contextlib import suppress

from attrs import frozen
from twisted.python.usage import UsageError

from uring.raft_node.peers.address import ENDPOINT_KINDS, WILDCARDS, parse
from uring.utils.inputs.addresses import without_scheme
from uring.utils.inputs.files import InputError, expand
from uring.utils.inputs.misspellings import quoted
from uring.utils.inputs.units import parse_duration, parse_size

CLUSTER_NAME_MAX = 64
"""The maximum length of --cluster-name in characters, so that it fits in a title."""

_NOT_PRINTABLE = frozenset({"Cc", "Cs", "Zl", "Zp"})
"""The Unicode categories of control characters, surrogates (invalid UTF-8) and line breaks."""
_DURATION = ("a duration such as 500ms, 30s or 1h", parse_duration)
_SIZE = ("a size such as 64MiB or 2GB", parse_size)
_UNITS: dict[str, tuple[str, str, Callable[[str, str], float]]] = {
    "ms": ("ms", *_DURATION),
    "s": ("s", *_DURATION),
    "mb": ("MiB", *_SIZE),
    "bytes": ("bytes", *_SIZE),
}
"""Maps the suffix of an option's name, such as "ms", to (default unit, hint, parser).  The
hint and the parser are for values that include a unit, such as "2s"."""


@frozen
class Integer:
    """A coercer for usage.Options that accepts integers from ``low`` to ``high``.

    If the option's name ends with a unit, the value may specify a different unit, as in
    ``--election-ms=2s``.
    """

    name: str
    low: int
    high: int

    @property
    def _unit(self) -> tuple[str, str, Callable[[str, str], float] | None]:
        return _UNITS.get(self.name.rpartition("-")[2], ("", "", None))

    def __call__(self, text: str) -> int:
        unit, other, parse_amount = self._unit
        amount: float | None = None
        if re.fullmatch(r"[0-9]{1,20}", text.strip()):
            amount = int(text)
        elif parse_amount is not None:
            with suppress(ValueError):
                # Round off float error: 1.1s parses as 1100.0000000000002 ms.
                amount = round(parse_amount(text, unit), 6)
        if amount is not None and self.low <= amount <= self.high and amount == int(amount):
            return int(amount)
        more = f" {unit}, or {other}" if unit else ""
        raise UsageError(
            f"--{self.name}={quoted(text)}: "
            f"write --{self.name}=N with N from {self.low} to {self.high}{more}"
        )


def listening_address(option: str, text: str, example: str) -> str:
    """Validate an address to listen on, and return it as host:port or an endpoint string."""
    kind, _, rest = text.partition(":")
    # "host:..." is an endpoint type for connecting, not for listening, so exclude it.
    if kind in ENDPOINT_KINDS - {"host"} and rest:
        return text
    if kind.lower() == "https" and rest.startswith("//"):
        raise UsageError(
            f"--{option}={quoted(text)} names no certificate: write "
            "ssl:PORT:interface=ADDRESS:privateKey=FILE:certKey=FILE"
        )
    try:
        parse(without_scheme(text))
    except ValueError:
        raise UsageError(
            f"--{option}={quoted(text)} is not an address: use {example}, [::1]:8080, or an "
            "endpoint string such as tcp:8080:interface=127.0.0.1"
        ) from None
    return without_scheme(text)


def reachable_address(option: str, text: str, example: str) -> str:
    """Validate and return a host:port address that other nodes can connect to."""
    try:
        host, port = parse(without_scheme(text))
    except ValueError:
        host = ""
        port = 0
    if not port or host in ENDPOINT_KINDS | WILDCARDS:
        raise UsageError(f"--{option}={quoted(text)} is not a node address: use {example}")
    return without_scheme(text)


def path(option: str, text: str) -> str:
    """Validate a path, and return it with ``~`` expanded."""
    if not text:
        raise UsageError(f"--{option} is empty: write a path")
    if "\0" in text:
        raise UsageError(f"--{option} has a null character: write a path")
    try:
        return expand(text)
    except InputError as problem:
        raise UsageError(f"--{option}={problem}") from None


def cluster_name(text: str) -> str:
    """Validate and return a cluster name, which must fit in a single-line title."""
    # In an ASCII locale, Python leaves UTF-8 arguments undecoded, as surrogate escapes.
    with suppress(UnicodeError):
        text = text.encode("utf-8", "surrogateescape").decode()
    categories = set(map(unicodedata.category, text))
    reverses = any(unicodedata.bidirectional(each) in ("LRO", "RLO") for each in text)
    if len(text) > CLUSTER_NAME_MAX or categories & _NOT_PRINTABLE or reverses:
        raise UsageError(
            f"--cluster-name is too long or not printable: write at most {CLUSTER_NAME_MAX} "
            "letters, for example --cluster-name='Orders, production'"
        )
    return text
