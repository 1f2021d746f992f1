"""Waiting in real time for a condition: ``wait_until`` blocks, and ``until`` is awaited.

The timeouts only end a test that has failed, so they are long enough for a machine that is twenty
times slower than usual because of other work.
"""

import inspect
import time

from uring.errors import UringError

WAIT_SECONDS = 120.0
"""For one thing that must happen, such as the start of a process."""
HEALTH_CHECK_SECONDS = int(WAIT_SECONDS / 2)
"""For uvicorn.  If a worker is killed during a check, it is replaced only after this time."""
TEST_SECONDS = 900.0
"""For a whole test."""
POLL_SECONDS = 0.025


class TimedOut(AssertionError):
    """Something did not happen in time."""


def wait_until(condition, what="", seconds=WAIT_SECONDS, *, ignoring=(), interval=POLL_SECONDS):
    """Return the first true result of ``condition()``.  Raises TimedOut after ``seconds``.

    ``what`` is added to the message.  The exceptions in ``ignoring`` count as a false result.
    """
    began = time.monotonic()
    while True:
        try:
            if last := condition():
                return last
        except ignoring as error:
            last = error
        time.sleep(_pause(began, seconds, interval, what, last))


async def until(
    condition, what="", seconds=WAIT_SECONDS, *, ignoring=UringError, interval=POLL_SECONDS
):
    """Like :func:`wait_until`, in the reactor.  ``condition`` may be asynchronous."""
    from twisted.internet import reactor
    from twisted.internet.task import deferLater

    began = time.monotonic()
    while True:
        try:
            last = condition()
            if inspect.isawaitable(last):
                last = await last
            if last:
                return last
        except ignoring as error:
            last = error
        await deferLater(reactor, _pause(began, seconds, interval, what, last))


def in_time(deferred, what):
    """Return ``deferred``, which now fails with TimedOut unless it fires in time."""
    from twisted.internet import reactor

    def fail(result, seconds):
        raise TimedOut(f"timeout after {seconds:g} s: {what}")

    return deferred.addTimeout(WAIT_SECONDS, reactor, fail)


def _pause(began, seconds, interval, what, last):
    """Return the time until the next attempt.  It is short at first, as most waits are."""
    waited = time.monotonic() - began
    if waited > seconds:
        raise TimedOut(f"timeout after {seconds:g} s: {what or 'a condition'}; last: {last!r}")
    return min(interval, 0.001 + waited / 4)
