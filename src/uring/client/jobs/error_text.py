"""Formats a job's exception and traceback for storage."""

from __future__ import annotations

import traceback
from types import FrameType

ERROR_LENGTH, TRACEBACK_LENGTH = 500, 4000


def describe_error(error: BaseException | None) -> str | None:
    """Return a short description of ``error``, or None if the job succeeded."""
    if error is None or (isinstance(error, SystemExit) and not error.code):
        return None
    try:
        text = f"{type(error).__name__}: {error}".removesuffix(": ")[:ERROR_LENGTH]
    except Exception:  # in its __str__
        text = type(error).__name__
    return _storable(text)


def describe_traceback(error: BaseException) -> str:
    """Format the traceback, omitting uring's leading frames and truncating it to its last part."""
    frames = error.__traceback__
    while frames and frames.tb_next and _is_own(frames.tb_frame):
        frames = frames.tb_next
    half = TRACEBACK_LENGTH // 2  # a long message must leave room for the frames
    parts = traceback.format_exception(type(error), error, frames)
    text = "".join(each if len(each) <= half else f"{each[:half]}...\n" for each in parts)
    return _storable(text[-TRACEBACK_LENGTH:])


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith("uring.")


def _storable(text: str) -> str:
    return text.encode(errors="replace").decode()  # JSON has no lone surrogates
