"""Reads the files that users write, such as configuration files, secrets and certificates.

A file with a byte order mark, in UTF-16 or UTF-32, or with Windows line endings yields the same
text as plain UTF-8.  Reads have a size limit, so that passing the wrong file cannot exhaust memory.
"""

import codecs
import io
import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

from uring.utils.inputs.units import format_size

FILE_BYTES_MAX = 4 << 20
"""The default size limit, far larger than any configuration file or certificate bundle."""
SECRET_BYTES_MAX = 16 << 10
BYTE_ORDER_MARK = "\ufeff"
_CHUNK_BYTES = 64 << 10

type PathName = str | os.PathLike[str]


class InputError(ValueError):
    """Invalid input.  The message is one line with the file name, the position and the cause."""

    def __init__(self, name: str, cause: str, line: int = 0, column: int = 0) -> None:
        super().__init__(name, cause, line, column)
        self.name = name
        self.cause = cause
        self.line = line
        self.column = column

    def __str__(self) -> str:
        place = f", line {self.line}" if self.line else ""
        place += f", column {self.column}" if self.column else ""
        return f"{self.name}{place}: {self.cause}"


class UnreadableError(InputError):
    """The operating system cannot open or read a file."""


def expand(path: PathName) -> str:
    """Expand a leading ``~`` in ``path`` to the home directory.

    Raises InputError if ``path`` also names a folder with data below the current directory.  A node
    that overlooked its data there would start empty.
    """
    name = os.fspath(path)
    # A path from a configuration file can contain non-ASCII characters even in an ASCII locale.
    # Encode them as UTF-8, so that the file can be opened.
    if sys.getfilesystemencoding() == "ascii":
        name = os.fsdecode(name.encode("utf-8", "surrogateescape"))
    expanded = os.path.expanduser(name)
    if expanded != name and os.path.isdir(name) and holds_data(name):
        cause = f"this can mean {expanded} or {os.path.abspath(name)}, which has data; write either"
        raise InputError(name, f"{cause} path in full")
    return expanded


def holds_data(path: str) -> bool:
    """Return whether ``path`` is a file or a non-empty directory.

    A directory that cannot be listed counts as non-empty.
    """
    try:
        return os.path.isfile(path) or (os.path.isdir(path) and bool(os.listdir(path)))
    except OSError:
        return True


def read_limited(stream: IO[bytes], name: str, limit: int) -> bytes:
    """Read the rest of ``stream``.  Raises InputError once more than ``limit`` bytes are read."""
    data = bytearray()
    while chunk := _read(stream, name, min(_CHUNK_BYTES, limit + 1 - len(data))):
        data += chunk
        if len(data) > limit:
            raise InputError(name, f"larger than the limit of {format_size(limit)}")
    return bytes(data)


def open_file(path: PathName, name: str | None = None) -> IO[bytes]:
    """Open a file for reading.  Error messages refer to it as ``name``, by default its path."""
    name = os.fspath(path) if name is None else name
    try:
        return open(expand(path), "rb")
    except OSError as error:
        raise UnreadableError(name, error.strerror or str(error)) from None
    except ValueError:
        raise UnreadableError(name, "the path has a character that no path can have") from None


def read_bytes(path: PathName, name: str | None = None, limit: int = FILE_BYTES_MAX) -> bytes:
    """Return a file's raw contents.  Raises InputError if it is unreadable or too large."""
    name = os.fspath(path) if name is None else name
    with open_file(path, name) as file:
        return read_limited(file, name, limit)


def read_text(path: PathName, name: str | None = None, limit: int = FILE_BYTES_MAX) -> str:
    """Return a file's text.  Raises InputError if it is unreadable, too large or not text."""
    name = os.fspath(path) if name is None else name
    return decode(read_bytes(path, name, limit), name)


def read_secret(path: PathName, name: str) -> str:
    """Read a token or password from a file, stripping leading and trailing newlines.

    Spaces are kept, because they can be part of a password.  Error messages show ``name``, such as
    "--token-file", instead of ``path``, because the user may have passed the secret itself as the
    path.
    """
    try:
        return read_text(path, name, SECRET_BYTES_MAX).strip("\n")
    except UnreadableError as error:
        cause = f"is not a readable file ({error.cause}); it takes a path, never the secret"
        raise UnreadableError(name, cause) from None


def read_pem(path: PathName) -> bytes:
    """Return a PEM file's contents as plain ASCII.  Raises InputError if it cannot be read."""
    return _clean_pem(read_bytes(path))


@contextmanager
def pem_file(path: PathName) -> Iterator[str]:
    """Yield the path of a normalised version of a PEM file, for libraries that need a path."""
    data = read_bytes(path)
    clean = _clean_pem(data)
    # Use the original if it is already clean, unless it is a pipe, which cannot be read twice.
    if clean == data and os.path.isfile(expand(path)):
        yield expand(path)
    elif hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with open(os.memfd_create("pem"), "wb") as file:  # keeps private keys off the disk
            file.write(clean)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        import tempfile

        with tempfile.TemporaryDirectory() as folder:  # accessible only to the current user
            copy = os.path.join(folder, "clean.pem")
            with open(copy, "wb") as file:
                file.write(clean)
            yield copy


def _clean_pem(data: bytes) -> bytes:
    # PEM blocks are ASCII.  Comments between them may use any encoding, but are irrelevant, so
    # non-ASCII characters can be dropped.
    lines = data.decode(json.detect_encoding(data), "ignore").encode("ascii", "ignore").splitlines()
    return b"".join(line.strip() + b"\n" for line in lines)


def decode(data: bytes, name: str) -> str:
    """Decode ``data``, detecting its encoding.  Raises InputError for invalid bytes."""
    return "".join(text_chunks(io.BytesIO(data), name))


def text_chunks(stream: IO[bytes], name: str) -> Iterator[str]:
    """Decode a stream of any length, and yield its text in chunks.

    At the first byte that cannot be decoded, yield the text before it and then raise InputError.
    """
    with _reading(name):
        data = stream.read(len(codecs.BOM_UTF32))  # enough to tell the encoding
    encoding = json.detect_encoding(data)
    decoder = codecs.getincrementaldecoder(encoding)()
    line_ends = io.IncrementalNewlineDecoder(None, translate=True)
    line = 1
    column = 1
    while True:
        wrong = None
        try:
            text = decoder.decode(data, final=not data)
        except UnicodeDecodeError as error:
            text = error.object[: error.start].decode(error.encoding)
            wrong = error.object[error.start]
        text = line_ends.decode(text, final=not data or wrong is not None)
        if (line, column) == (1, 1):
            text = text.lstrip(BYTE_ORDER_MARK)
        if text:
            yield text
            line, column = place_after(text, line, column)
        if wrong is not None:
            found = encoding.upper().removesuffix("-SIG")
            cause = f"not {found} (byte 0x{wrong:02x}); save the file as UTF-8"
            raise InputError(name, cause, line, column)
        if not data:
            return
        data = _read(stream, name, _CHUNK_BYTES)


def place_after(text: str, line: int = 1, column: int = 1) -> tuple[int, int]:
    """Return the line and column just after ``text``, given the position where it starts."""
    last = text.rfind("\n")
    return (line, column + len(text)) if last < 0 else (line + text.count("\n"), len(text) - last)


def _read(stream: IO[bytes], name: str, size: int) -> bytes:
    """Read up to ``size`` bytes.  For a pipe, return as soon as any data is available."""
    with _reading(name):
        return bytes(getattr(stream, "read1", stream.read)(size))


@contextmanager
def _reading(name: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UnreadableError(name, error.strerror or str(error)) from None
