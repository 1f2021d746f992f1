"""Reads JSON from files and pipes: a single document, or a stream of objects in constant memory."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import IO, Any

import msgspec

from uring.utils.inputs import files
from uring.utils.inputs.files import InputError
from uring.utils.inputs.misspellings import quoted
from uring.utils.inputs.repeated_names import require_unique_names
from uring.utils.inputs.units import format_size

DOCUMENT_BYTES_MAX = 16 << 20
"""The maximum size of a JSON document in a file.

This is far above the nodes' request limit, because indentation or UTF-16 can make a file much
larger than the resulting request.
"""
OBJECT_CHARACTERS_MAX = 10 << 20
"""The maximum length of one JSON object, in characters.

This leaves room for the largest value that a key can hold, even if every byte of the value is
written as a six-character escape.
"""
DOCUMENT_VALUES_MAX = 1_000_000
"""The maximum number of values and names in a document.  Each takes up to 100 bytes of memory."""
OBJECT_VALUES_MAX = 1000
"""The same for one object of a stream.  A valid one has fewer than 20."""
_DEPTH_MAX = 32

# Besides whitespace, match byte order marks, which occur in concatenated files, and the 0x1e
# separator that "jq --seq" writes.
_SPACE = re.compile("[\\s\ufeff\x1e]*")
# These patterns match at most 1000 repetitions at a time, because the regex engine uses memory for
# each repetition.
_BETWEEN_BRACKETS = re.compile(r'(?:[^"{}\[\]]+|"[^"\\\n]*"){0,1000}')
_WITHIN_STRING = re.compile(r'(?:[^"\\\n]+|\\.){0,1000}')
_VALUE = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[{\[]|[^\s"{}\[\],:]++')
_MALFORMED = re.compile(r"JSON is malformed: (.*) \(byte (\d+)\)")

Place = tuple[int, int]
"""A position in a file, as (line, column)."""


def read_document(stream: IO[bytes], name: str) -> Any:
    """Decode the single JSON document in ``stream``.

    Raises InputError if the document is empty, too large, or not valid JSON.
    """
    text = files.decode(files.read_limited(stream, name, DOCUMENT_BYTES_MAX), name)
    if not text.strip():
        raise InputError(name, "it is empty")
    return _decode(text, name, (1, 1), DOCUMENT_VALUES_MAX)


def read_objects(stream: IO[bytes], name: str) -> Iterator[tuple[Place, dict[str, Any]]]:
    """Yield each JSON object with its position.  Objects may be concatenated or inside arrays.

    On invalid input, yields all preceding objects before raising InputError.
    """
    scanner = _Scanner(files.text_chunks(stream, name), name)
    while first := scanner.peek():
        if first != "[":
            yield scanner.take_object()
            continue
        scanner.skip()
        while scanner.peek() != "]":
            yield scanner.take_object()
            if scanner.peek() == ",":
                scanner.skip()
            elif scanner.peek() != "]":
                raise scanner.unexpected("a comma or ]")
        scanner.skip()


class _Scanner:
    """Finds where each object ends, so that msgspec can decode the objects one at a time."""

    def __init__(self, chunks: Iterator[str], name: str) -> None:
        self._chunks = chunks
        self._name = name
        self._text = ""
        self._start = 0
        """The index of the first unconsumed character in ``_text``."""
        self._place: Place = (1, 1)
        """The file position of the first unconsumed character."""

    def peek(self) -> str:
        """Skip whitespace and return the next character, or "" at the end of the file."""
        while True:
            self._consume(_end(_SPACE, self._text, self._start))
            if self._start < len(self._text) or not self._read_more():
                return self._text[self._start : self._start + 1]

    def skip(self) -> None:
        self._consume(self._start + 1)

    def unexpected(self, expected: str) -> InputError:
        found = self._text[self._start :].partition("\n")[0][:20]
        shown = quoted(found) if found else "the end of the file"
        return InputError(self._name, f"expected {expected}, but found {shown}", *self._place)

    def take_object(self) -> tuple[Place, dict[str, Any]]:
        if self.peek() != "{":
            raise self.unexpected("a JSON object in { }")
        place = self._place
        length = self._length_of_object()
        text = self._consume(self._start + length)
        return place, _decode(text, self._name, place, OBJECT_VALUES_MAX)

    def _length_of_object(self) -> int:
        """Return the number of characters in the next object, including its closing bracket.

        If there is an obvious syntax error, return the length up to that error.
        """
        length = 1
        depth = 1
        values = 1  # a lower bound, because the patterns skip some
        is_in_string = False
        while 0 < depth <= _DEPTH_MAX:
            pattern = _WITHIN_STRING if is_in_string else _BETWEEN_BRACKETS
            end = _end(pattern, self._text, self._start + length)
            length = end - self._start
            following = self._text[end : end + 2]
            if length > OBJECT_CHARACTERS_MAX:
                limit = format_size(OBJECT_CHARACTERS_MAX)
                raise self._too_large(f"the object is larger than {limit}")
            if values > OBJECT_VALUES_MAX:
                raise self._too_large(_too_many(OBJECT_VALUES_MAX))
            if following in ("", "\\"):
                if not self._read_more():
                    break
            elif following[0] == '"':
                length += 1
                is_in_string = not is_in_string
                values += is_in_string
            elif is_in_string:
                if following[0] == "\n" or following == "\\\n":
                    return length + len(following)
            elif following[0] in "{[":
                length += 1
                depth += 1
                values += 1
            elif following[0] in "}]":
                length += 1
                depth -= 1
        if depth > _DEPTH_MAX:
            raise InputError(self._name, "the object is nested too deeply", *self._place)
        return length

    def _too_large(self, cause: str) -> InputError:
        # A missing bracket also makes an object look too large, so check for a syntax error first.
        try:
            msgspec.json.decode(self._text[self._start :], type=msgspec.Raw)
        except msgspec.DecodeError as problem:
            if _MALFORMED.match(str(problem)):
                return _error(problem, self._text[self._start :], self._name, self._place)
        return InputError(self._name, cause, *self._place)

    def _consume(self, end: int) -> str:
        text = self._text[self._start : end]
        self._start = end
        if text:
            self._place = files.place_after(text, *self._place)
        return text

    def _read_more(self) -> bool:
        chunk = next(self._chunks, "")
        self._text = self._text[self._start :] + chunk
        self._start = 0
        return bool(chunk)


def _end(pattern: re.Pattern[str], text: str, start: int) -> int:
    found = pattern.match(text, start)
    return start if found is None else found.end()


def _too_many(values_max: int) -> str:
    return f"the JSON has more than {values_max:,} values and names; split it"


def _decode(text: str, name: str, place: Place, values_max: int) -> Any:
    if len(text) > values_max and any(islice(_VALUE.finditer(text), values_max, None)):
        raise InputError(name, _too_many(values_max), place[0])
    try:
        found = msgspec.json.decode(text)
        require_unique_names(text)
        return found
    except msgspec.DecodeError as problem:
        raise _error(problem, text, name, place) from None
    except ValueError as problem:
        raise InputError(name, str(problem), place[0]) from None
    except RecursionError:
        raise InputError(name, "the JSON is nested too deeply", place[0]) from None


def _error(problem: msgspec.DecodeError, text: str, name: str, place: Place) -> InputError:
    """Convert a msgspec error to an InputError, given that ``text`` starts at ``place``."""
    found = _MALFORMED.match(str(problem))
    if found is not None:
        cause = found[1]
        before = text.encode()[: int(found[2])].decode("utf-8", "ignore")
        if cause.startswith(("expected", "invalid character in")):
            # Point at the end of the previous token, where the missing character belongs.
            before = before.rstrip()
    elif "truncated" in str(problem):
        cause = "it ends too early"
        before = text.rstrip()
    else:
        cause = str(problem)
        before = ""
    return InputError(name, f"not valid JSON: {cause}", *files.place_after(before, *place))
