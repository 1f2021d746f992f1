"""Formats a job's exception and traceback for storage."""

import re
import sysconfig
import traceback
from functools import lru_cache
from pathlib import Path
from types import FrameType

import uring

ERROR_LENGTH = 500
TRACEBACK_LENGTH = 4000
_FRAME = re.compile(r'[ |]*File "(.*?)", line ')
_OMITTED = "  [frames of libraries are omitted]\n"


def describe_error(error: BaseException | None) -> str | None:
    """Return a short description of ``error``, or None if the job succeeded."""
    if error is None or (isinstance(error, SystemExit) and not error.code):
        return None
    try:
        text = f"{type(error).__name__}: {error}".removesuffix(": ")[:ERROR_LENGTH]
    except Exception:  # the exception's __str__ is broken
        text = type(error).__name__
    return _storable(text)


def describe_traceback(error: BaseException) -> str:
    """Format the traceback without uring's leading frames, and shorten it if necessary.

    Library frames are dropped first, because the job's own frames show what to fix.
    """
    frames = error.__traceback__
    while frames and frames.tb_next and _is_own(frames.tb_frame):
        frames = frames.tb_next
    parts = traceback.format_exception(type(error), error, frames)
    parts = _cut(parts, TRACEBACK_LENGTH // 2)  # a long message must leave room for the frames
    excess = sum(map(len, parts)) - TRACEBACK_LENGTH
    previous = None
    for place in _library_frames(parts):
        if excess <= 0:
            break
        note = "" if previous == place - 1 else _OMITTED
        excess -= len(parts[place]) - len(note)
        parts[place] = note
        previous = place
    if excess > 0:
        parts = _cut(parts, ERROR_LENGTH)
    return _storable("".join(parts)[-TRACEBACK_LENGTH:])


def _cut(parts: list[str], length: int) -> list[str]:
    return [each if len(each) <= length else f"{each[:length]}...\n" for each in parts]


def _library_frames(parts: list[str]) -> list[int]:
    """Return the indexes in ``parts`` of the uring and library frames, which can be omitted.

    A frame that uring called directly is kept even if it is in site-packages, because the
    application itself may be installed there.
    """
    own = str(Path(uring.__file__).parent)
    paths = [found[1] if (found := _FRAME.match(each)) else "" for each in parts]
    return [
        place
        for place, path in enumerate(paths)
        if path.startswith(own)
        or (_is_library(path) and place > 1 and not paths[place - 1].startswith(own))
    ]


@lru_cache(maxsize=1024)  # sysconfig would take most of the time of a mass failure
def _is_library(path: str) -> bool:
    is_installed = "site-packages" in path or "dist-packages" in path
    return is_installed or path.startswith(("<frozen ", sysconfig.get_path("stdlib")))


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith("uring.")


def _storable(text: str) -> str:
    # JSON rejects lone surrogates.  PostgreSQL, where on_give_up may store the text, rejects NUL.
    return text.encode(errors="replace").decode().replace("\0", "?")
