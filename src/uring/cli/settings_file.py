"""Reads the settings file, which holds option defaults.  URING_SETTINGS overrides its path."""

import os
from collections.abc import Mapping
from typing import NamedTuple


class Default(NamedTuple):
    value: str
    source: str
    """The file, line and key that the value came from, for error messages."""


def default_path() -> str:
    home = os.environ.get("XDG_CONFIG_HOME") or "~/.config"
    return os.path.expanduser(os.path.join(home, "uring", "config.toml"))


def read(options: Mapping[str, str]) -> dict[str, Default]:
    """Return the settings file's values, keyed by click parameter name.

    ``options`` maps each valid key in the file to its parameter name.  Raises InputError if the
    file cannot be read or is invalid.
    """
    named = os.environ.get("URING_SETTINGS")
    path = named or default_path()
    if not named and not os.path.exists(path):
        return {}
    from uring.utils.inputs.misspellings import quoted, suggestion
    from uring.utils.inputs.toml_file import TomlFile

    file = TomlFile(path)
    found = {}
    for key, value in file.content.items():
        name = options.get(key.replace("_", "-"))
        if name is None:
            advice = suggestion(key, options) or f"; use {', '.join(options)}"
            raise file.error(key, f"there is no option {quoted(key)}{advice}")
        parts = value if isinstance(value, list) else [value]
        if any(isinstance(each, bool) or not isinstance(each, str | int) for each in parts):
            raise file.error(key, f"{key}: must be a string or a number")
        found[name] = Default(",".join(map(str, parts)), str(file.error(key, key)))
    return found
