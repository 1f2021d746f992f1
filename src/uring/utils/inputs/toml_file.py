"""Reads TOML files, and finds the line number of a key for error messages."""

import os
import re
import tomllib
from typing import Any

from uring.utils.inputs.files import InputError, PathName, expand, place_after, read_text

TOML_BYTES_MAX = 1 << 20
FOLDER = "${config_dir}"
"""At the start of a path, this placeholder stands for the directory that contains the TOML file.

Such paths stay valid when the directory is moved.
"""
_HINTS = (
    (re.compile("[\u2018\u2019\u201c-\u201e]"), 'use straight quotes, such as "text"'),
    (re.compile("\u00a0"), "replace the no-break space with a space"),
    (re.compile(r'"[^"]*\\'), "put a string with backslashes in single quotes"),
    (re.compile(r"""^\s*[\w-]+\s*=\s*[^\s"'\[{#][^"']*$"""), 'put strings in quotes, such as "1h"'),
    (re.compile(r"^\s*[\w-]+\s*:"), "write NAME = VALUE"),
)
"""Patterns of common mistakes in a line that fails to parse, each with a hint."""


class TomlFile:
    """A parsed TOML file.  Floats are kept as strings, exactly as written.

    The constructor raises InputError if the file cannot be read or is not valid TOML.
    """

    def __init__(self, path: PathName) -> None:
        self.name = os.fspath(path)
        text = read_text(path, limit=TOML_BYTES_MAX)
        self._lines = text.split("\n")
        try:
            self.content: dict[str, Any] = tomllib.loads(text, parse_float=str)
            # Converting an integer with thousands of digits to a string raises ValueError.  Trigger
            # that error here, rather than later while formatting an error message.
            str(self.content)
        except tomllib.TOMLDecodeError as problem:
            raise self._syntax_error(problem) from None
        except RecursionError:
            line = max(range(len(self._lines)), key=self._brackets) + 1
            raise InputError(self.name, "lists or tables are nested too deeply", line) from None
        except ValueError:
            line = self._find(r".*[0-9A-Fa-f_]{1000}")
            raise InputError(self.name, "a number has too many digits", line) from None
        folder = os.path.dirname(os.path.abspath(expand(path)))
        for key, value in self.content.items():
            if isinstance(value, str) and value.partition("/")[0] == FOLDER:
                self.content[key] = folder + value.removeprefix(FOLDER)

    def line_of(self, key: str) -> int:
        """Return the number of the first line that sets ``key`` or opens that table; 0 if none."""
        name = rf"""["']?{re.escape(key)}["']?\s*"""
        return self._find(rf"\s*\[*\s*{name}[=.\]]") or self._find(rf"[^#]*[{{,.]\s*{name}=")

    def error(self, key: str, cause: str) -> InputError:
        """Return an error that points to the line that sets ``key``."""
        return InputError(self.name, cause, self.line_of(key))

    def _find(self, pattern: str) -> int:
        matches = re.compile(pattern).match
        return next((number for number, line in enumerate(self._lines, 1) if matches(line)), 0)

    def _brackets(self, index: int) -> int:
        return sum(map(self._lines[index].count, "[{."))

    def _syntax_error(self, problem: tomllib.TOMLDecodeError) -> InputError:
        line, column = problem.lineno, problem.colno
        if problem.pos >= len(problem.doc):
            line, column = place_after(problem.doc.rstrip())
        cause = problem.msg[:1].lower() + problem.msg[1:100]
        if cause == "cannot overwrite a value":
            return InputError(self.name, "this key is set twice; remove one of the lines", line)
        start = self._lines[line - 1][:1000]
        hint = next((f"; {hint}" for mistake, hint in _HINTS if mistake.search(start)), "")
        return InputError(self.name, f"not valid TOML: {cause}{hint}", line, column)
