"""Tracks which locks' ``with`` blocks enclose the caller, in order to detect self-deadlocks.

A block encloses the caller if its frame is on the caller's stack.  This test works for threads,
greenlets and tasks, and correctly excludes a task that was merely started inside the block.  The
block must also belong to the caller's context, because a pool can reuse one thread for unrelated
work.
"""

import sys
from collections.abc import Iterator
from contextvars import ContextVar
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR, CO_ITERABLE_COROUTINE
from itertools import dropwhile, pairwise, takewhile
from types import FrameType

from attrs import define

_AWAITED = CO_COROUTINE | CO_ITERABLE_COROUTINE | CO_ASYNC_GENERATOR
_GENERATOR = CO_GENERATOR | CO_ASYNC_GENERATOR


@define(eq=False)
class Block:
    lock: object
    frame: FrameType | None
    """The stack frame that contains the block, or None once the block has exited."""

    def end(self) -> None:
        self.lock = None
        self.frame = None


_blocks: ContextVar[tuple[Block, ...]] = ContextVar("uring_blocks", default=())


def begin_block(lock: object, is_blocking: bool) -> Block:
    """Record that the caller is entering the ``with`` block of ``lock``."""
    block = Block(lock, _frame_of_block(list(_stack(is_blocking))))
    _blocks.set((*(each for each in _blocks.get() if each.frame is not None), block))
    return block


def enclosing_locks(is_blocking: bool) -> list[object]:
    """Return the locks whose blocks enclose the caller, the outermost first."""
    blocks = [each for each in _blocks.get() if each.frame is not None]
    stack = set(_stack(is_blocking)) if blocks else ()
    return [each.lock for each in blocks if each.frame in stack]


def _stack(is_blocking: bool) -> Iterator[FrameType]:
    """Yield the stack frames that would be stuck if the caller waited, innermost first.

    For a blocking call, these are all the thread's frames.  Otherwise, they are the current task's.
    """
    frames = _frames(sys._getframe(1))
    if is_blocking:
        return frames
    return takewhile(_is_awaited, dropwhile(lambda frame: not _is_awaited(frame), frames))


def _is_awaited(frame: FrameType) -> bool:
    return bool(frame.f_code.co_flags & _AWAITED)


def _frames(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _frame_of_block(stack: list[FrameType]) -> FrameType:
    """Return the frame that must be on a caller's stack for the block to enclose that caller.

    Normally this is the outermost frame.  If the block is in a generator, it is the generator's
    frame, unless the generator implements a context manager.  Code that consumes a generator does
    not count as inside the block, because another task or thread may close the generator.
    """
    for frame, caller in pairwise(stack):
        is_manager = caller.f_code.co_name in ("__enter__", "__aenter__")
        if frame.f_code.co_flags & _GENERATOR and not is_manager:
            return frame
    return stack[-1]
