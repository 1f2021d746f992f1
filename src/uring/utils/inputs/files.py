"""The reader of all files that users write.

A file with a byte order mark, in UTF-16 or UTF-32, or with the line ends of Windows gives the same
text as a clean one.  Reading stops at a limit, so that a wrong file cannot fill the memory.
"""

from __future__ import annotations

import codecs
import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, TypeAlias

from uring.utils.inputs.units import format_size

FILE_BYTES_MAX = 4 << 20
"""Far more than any configuration or bundle of certificates."""
SECRET_BYTES_MAX = 16 << 10
BYTE_ORDER_MARK = "\ufeff"
_CHUNK_BYTES = 64 << 10
_MARKS = (
    (codecs.BOM_UTF32_LE, "UTF-32-LE"),  # before UTF-16, whose mark is the first half of this one
    (codecs.BOM_UTF32_BE, "UTF-32-BE"),
    (codecs.BOM_UTF16_LE, "UTF-16-LE"),
    (codecs.BOM_UTF16_BE, "UTF-16-BE"),
)

PathName: TypeAlias = str | os.PathLike[str]


class InputError(ValueError):
    """Input cannot be used.  The message is one line: the file, the place in it, and the cause."""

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
    """Return ``path`` with the home directory in place of ``~``.

    Releases up to 0.2 took ``~`` literally.  If such a path holds data, it stays in use, and the
    result begins with ``./~``.
    """
    name = os.fspath(path)
    if sys.getfilesystemencoding() == "ascii":  # a path from a file can have other letters
        name = os.fsdecode(name.encode("utf-8", "surrogateescape"))
    if not name.startswith("~"):
        return name
    try:
        return os.path.join(os.curdir, name) if holds_data(name) else os.path.expanduser(name)
    except ValueError:  # opening it will report the cause
        return name


def holds_data(path: str) -> bool:
    """Tell whether ``path`` is a file, or a directory that is not known to be empty."""
    try:
        return os.path.isfile(path) or (os.path.isdir(path) and bool(os.listdir(path)))
    except OSError:
        return True


def read_limited(stream: IO[bytes], name: str, limit: int) -> bytes:
    """Return the rest of ``stream`` unchanged.  Raises InputError once it exceeds ``limit``."""
    data = bytearray()
    while chunk := _read(stream, name, min(_CHUNK_BYTES, limit + 1 - len(data))):
        data += chunk
        if len(data) > limit:
            raise InputError(name, f"larger than the limit of {format_size(limit)}")
    return bytes(data)


def open_file(path: PathName, name: str | None = None) -> IO[bytes]:
    """Open a file to read it.  Errors call it ``name``, which is the path by default."""
    name = os.fspath(path) if name is None else name
    try:
        return open(expand(path), "rb")
    except OSError as error:
        raise UnreadableError(name, error.strerror or str(error)) from None
    except ValueError:
        raise UnreadableError(name, "the path has a character that no path can have") from None


def read_bytes(path: PathName, name: str | None = None, limit: int = FILE_BYTES_MAX) -> bytes:
    """Return the content of a file unchanged.  Raises InputError."""
    name = os.fspath(path) if name is None else name
    with open_file(path, name) as file:
        return read_limited(file, name, limit)


def read_text(path: PathName, name: str | None = None, limit: int = FILE_BYTES_MAX) -> str:
    """Return the text of a file.  Raises InputError."""
    name = os.fspath(path) if name is None else name
    return decode(read_bytes(path, name, limit), name)


def read_secret(path: PathName, name: str) -> str:
    """Return the text of a file with a token or a password, without the line ends around it.

    Errors have only ``name``, such as "--token-file", because the path may be the secret itself.
    Spaces are kept, because they can be part of a password.
    """
    try:
        return read_text(path, name, SECRET_BYTES_MAX).strip("\n")
    except UnreadableError as error:
        cause = f"is not a readable file ({error.cause}); it takes a path, never the secret"
        raise UnreadableError(name, cause) from None


def read_pem(path: PathName) -> bytes:
    """Return a file with certificates or keys as clean ASCII.  Raises InputError."""
    return _clean_pem(read_bytes(path))


@contextmanager
def pem_file(path: PathName) -> Iterator[str]:
    """Yield the path of a clean form of a PEM file, for libraries that accept only paths."""
    data = read_bytes(path)
    clean = _clean_pem(data)
    if clean == data and os.path.isfile(expand(path)):  # a pipe cannot be read twice
        yield expand(path)
    elif hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with open(os.memfd_create("pem"), "wb") as file:  # keeps private keys off the disk
            file.write(clean)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        import tempfile

        with tempfile.TemporaryDirectory() as folder:  # only its owner can open it
            copy = os.path.join(folder, "clean.pem")
            with open(copy, "wb") as file:
                file.write(clean)
            yield copy


def _clean_pem(data: bytes) -> bytes:
    # The blocks are ASCII.  The comments between them can have any encoding, and mean nothing.
    lines = data.decode(_encoding(data), "ignore").encode("ascii", "ignore").splitlines()
    return b"".join(line.strip() + b"\n" for line in lines)


def decode(data: bytes, name: str) -> str:
    """Return the text in ``data``.  Raises InputError."""
    return "".join(text_chunks(io.BytesIO(data), name))


def text_chunks(stream: IO[bytes], name: str) -> Iterator[str]:
    """Yield the text of a stream of any length, piece by piece.

    At the first byte that is not text, this yields what precedes it and then raises InputError.
    """
    data = b""
    while len(data) < len(codecs.BOM_UTF32) and (more := _read(stream, name, _CHUNK_BYTES)):
        data += more
    encoding = _encoding(data)
    decoder = codecs.getincrementaldecoder(encoding)()
    line_ends = io.IncrementalNewlineDecoder(None, translate=True)
    line = 1
    column = 1
    while True:
        wrong = None
        try:
            text = decoder.decode(data, final=not data)
        except UnicodeDecodeError as error:
            text = error.object[: error.start].decode(encoding)
            wrong = error.object[error.start]
        text = line_ends.decode(text, final=not data or wrong is not None)
        if (line, column) == (1, 1):
            text = text.lstrip(BYTE_ORDER_MARK)
        if text:
            yield text
            line, column = place_after(text, line, column)
        if wrong is not None:
            found = encoding.removesuffix("-LE").removesuffix("-BE")
            cause = f"not {found} (byte 0x{wrong:02x}); save the file as UTF-8"
            raise InputError(name, cause, line, column)
        if not data:
            return
        data = _read(stream, name, _CHUNK_BYTES)


def place_after(text: str, line: int = 1, column: int = 1) -> tuple[int, int]:
    """Return the line and the column that follow ``text``, if it begins at the given ones."""
    last = text.rfind("\n")
    return (line, column + len(text)) if last < 0 else (line + text.count("\n"), len(text) - last)


def _read(stream: IO[bytes], name: str, size: int) -> bytes:
    """Return up to ``size`` bytes, without waiting for a pipe to deliver them all."""
    try:
        return bytes(getattr(stream, "read1", stream.read)(size))
    except OSError as error:
        raise UnreadableError(name, error.strerror or str(error)) from None


def _encoding(head: bytes) -> str:
    """Return the encoding of a text by its first bytes."""
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding
    # Without a mark, the zeros tell: all our formats begin with two characters of ASCII.
    match [byte != 0 for byte in head[:4]]:
        case [True, False, True, False]:
            return "UTF-16-LE"
        case [False, True, False, True]:
            return "UTF-16-BE"
    return "UTF-8"
