"""Converts a TOML config file and environment variables to command-line arguments.

The command line overrides ``URING_...`` variables, which override the file.  A list option, such as
the peers, is replaced as a whole rather than merged.
"""

from collections.abc import Collection, Iterator, Mapping
from enum import Enum, auto
from typing import Any

from attrs import frozen

from uring.utils.inputs.addresses import split_list
from uring.utils.inputs.environment import clean
from uring.utils.inputs.files import InputError
from uring.utils.inputs.misspellings import PREFIX, quoted, suggestion
from uring.utils.inputs.toml_file import TomlFile

_BOOLEANS = {
    **dict.fromkeys(("1", "true", "yes", "on"), True),
    **dict.fromkeys(("0", "false", "no", "off", ""), False),
}


class Kind(Enum):
    VALUE = auto()
    FLAG = auto()
    FLAG_ON_BY_DEFAULT = auto()
    """A flag that ``--no-NAME`` turns off."""
    LIST = auto()


type Known = Mapping[str, Kind]
"""Maps each option's name (without the leading dashes) to its kind."""


@frozen
class Argument:
    """An option, its value, and its source: an environment variable or a config file line."""

    name: str
    value: str | None
    source: str
    line: int = 0

    @property
    def word(self) -> str:
        return f"--{self.name}" if self.value is None else f"--{self.name}={self.value}"

    def error(self, cause: str) -> InputError:
        return InputError(self.source, cause, self.line)


def arguments(
    known: Known, given: Collection[str], environ: Mapping[str, str], file: str | None
) -> list[Argument]:
    """Return the arguments from ``file`` and ``environ``, except for options in ``given``.

    ``given`` contains the options that are set on the command line.  Raises InputError if the file
    or a variable is invalid.
    """
    found = {} if file is None else _from_file(known, TomlFile(file))
    found |= _from_environment(known, environ)
    return [each for values in found.values() for each in values if each.name not in given]


def variables(known: Known) -> dict[str, str]:
    """Return a mapping from environment variable name to option name."""
    return {
        PREFIX + spelling.upper().replace("-", "_"): name
        for spelling, name in _spellings(known).items()
    }


def _spellings(known: Known) -> dict[str, str]:
    """Return a mapping from each accepted spelling to its option name.

    A list option can also be spelled in the plural, such as ``peers`` for ``peer``.  Plurals come
    first in the mapping, so that URING_PEER overrides URING_PEERS if both are set.
    """
    plurals = {f"{name}s": name for name, kind in known.items() if kind is Kind.LIST}
    return plurals | {name: name for name in known}


def _from_environment(known: Known, environ: Mapping[str, str]) -> dict[str, list[Argument]]:
    return {
        name: list(_arguments(known[name], name, clean(environ[variable]), variable))
        for variable, name in variables(known).items()
        if variable in environ
    }


def _from_file(known: Known, file: TomlFile) -> dict[str, list[Argument]]:
    found = {}
    spellings = _spellings(known)
    for key, value in file.content.items():
        name = spellings.get(key.replace("_", "-"))
        if name is None and isinstance(value, Mapping):
            raise file.error(key, f"unknown table {quoted(key)}; the only table is [limits]")
        if name is None:
            advice = suggestion(key, spellings) or '; "twist uring --help" lists the options'
            raise file.error(key, f"unknown key {quoted(key)}{advice}")
        if name == "limit" and isinstance(value, Mapping):
            found[name] = list(_limits(spellings, file, key))
        else:
            found[name] = list(_arguments(known[name], name, value, file.name, file.line_of(key)))
    return found


def _limits(options: Collection[str], file: TomlFile, table: str) -> Iterator[Argument]:
    for key, value in file.content[table].items():
        if key.replace("_", "-") in options:
            raise file.error(key, f"move {key} above [{table}]: all lines below it are limits")
        yield Argument("limit", f"{key}={value}", file.name, file.line_of(key))


def _arguments(kind: Kind, name: str, value: Any, source: str, line: int = 0) -> Iterator[Argument]:
    if kind in (Kind.FLAG, Kind.FLAG_ON_BY_DEFAULT):
        word = str(value).strip().lower()
        is_on = _BOOLEANS.get(word)
        if is_on is None:
            raise InputError(source, f"{name}: write true or false", line)
        if is_on:
            yield Argument(name, None, source, line)
        elif word and kind is Kind.FLAG_ON_BY_DEFAULT:
            yield Argument(f"no-{name}", None, source, line)
    elif kind is Kind.LIST:
        texts = split_list(value) if isinstance(value, str) else value
        if not isinstance(texts, list) or not all(isinstance(each, str) for each in texts):
            raise InputError(source, f'{name}: must be a list of strings, such as ["a", "b"]', line)
        for each in texts:
            yield Argument(name, each, source, line)
    elif isinstance(value, bool) or not isinstance(value, str | int):
        raise InputError(source, f"{name}: must be a string or a number", line)
    else:
        yield Argument(name, str(value), source, line)
