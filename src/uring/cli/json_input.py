"""Reads JSON from files and pipes: a single document, or a stream of objects in constant memory."""

import json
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

# Besides whitespace, skip byte order marks, which occur in concatenated files, and the 0x1e
# separator that "jq --seq" writes.
_NOT_SPACE = re.compile("[^\\s\ufeff\x1e]")
_VALUE = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[{\[]|[^\s"{}\[\],:]++')
_MALFORMED = re.compile(r"JSON is malformed: (.*) \(byte (\d+)\)")
_DECODER = json.JSONDecoder(parse_int=str)
"""Only finds the end of an object.  Unlike msgspec, it would accept NaN and lone surrogates."""
_TOKEN_CHARACTERS = 16
"""More than any token has, apart from strings and numbers."""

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
    reader = _Reader(files.text_chunks(stream, name), name)
    while first := reader.peek():
        if first != "[":
            yield reader.take_object()
            continue
        reader.skip()
        while reader.peek() != "]":
            yield reader.take_object()
            if reader.peek() == ",":
                reader.skip()
            elif reader.peek() != "]":
                raise reader.unexpected("a comma or ]")
        reader.skip()


class _Reader:
    """Buffers as much of a stream as its next object needs."""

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
        while not (found := _NOT_SPACE.search(self._text, self._start)):
            self._consume(len(self._text))
            if not self._read_more():
                return ""
        self._consume(found.start())
        return found[0]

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
        text = self._consume(self._end_of_object())
        return place, _decode(text, self._name, place, OBJECT_VALUES_MAX)

    def _end_of_object(self) -> int:
        """Return the index after the next object, or after enough of it to report its mistake."""
        while True:
            try:
                return _DECODER.raw_decode(self._text, self._start)[1]
            except RecursionError:
                return len(self._text)
            except json.JSONDecodeError as problem:
                end = problem.pos + _TOKEN_CHARACTERS
                is_cut = end > len(self._text) or problem.msg.startswith("Unterminated")
            if not is_cut or _has_more_values(self._text[self._start : end], OBJECT_VALUES_MAX):
                return end
            if len(self._text) - self._start > OBJECT_CHARACTERS_MAX:
                cause = f"the object is larger than {format_size(OBJECT_CHARACTERS_MAX)}"
                raise InputError(self._name, cause, *self._place)
            if not self._read_more():
                return len(self._text)

    def _consume(self, end: int) -> str:
        text = self._text[self._start : end]
        self._start = end
        self._place = files.place_after(text, *self._place)
        return text

    def _read_more(self) -> bool:
        chunk = next(self._chunks, "")
        self._text = self._text[self._start :] + chunk
        self._start = 0
        return bool(chunk)


def _has_more_values(text: str, limit: int) -> bool:
    return len(text) > limit and any(islice(_VALUE.finditer(text), limit, None))


def _decode(text: str, name: str, place: Place, values_max: int) -> Any:
    if _has_more_values(text, values_max):
        cause = f"the JSON has more than {values_max:,} values and names; split it"
        raise InputError(name, cause, place[0])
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
