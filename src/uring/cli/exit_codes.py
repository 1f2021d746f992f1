"""The exit codes of ``uring``, and the exception that exits with one of them."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import click

from uring.cli.manual import reading_hint
from uring.errors import BadRequest, Conflict, NotFound, PreconditionFailed, Unavailable, UringError
from uring.utils.inputs.escaping import printable
from uring.utils.inputs.files import InputError

OK = 0
NOT_FOUND = 1
BAD_USE = 2  # the same code that click uses for usage errors
CONFLICT = 3
UNAVAILABLE = 4
UNKNOWN = 5
FAILED = 6
LOST = 7
FINDINGS = 8
# The remaining codes follow the shell's conventions.
NOT_EXECUTABLE = 126
NO_COMMAND = 127
BY_SIGNAL = 128
INTERRUPTED = 130

MEANINGS = {
    OK: "success",
    NOT_FOUND: "not found",
    BAD_USE: "invalid usage",
    CONFLICT: "conflict: a condition did not hold",
    UNAVAILABLE: "unavailable: nothing was changed, try again later",
    UNKNOWN: "unknown outcome: the change may or may not have happened",
    FAILED: "any other failure",
    LOST: "a lock was lost while it was held",
    FINDINGS: '"uring doctor" found a problem',
    NOT_EXECUTABLE: "the program that you specified is not executable",
    NO_COMMAND: "the program that you specified was not found",
    BY_SIGNAL: "a signal killed the program; the signal's number is added to 128",
    INTERRUPTED: "interrupted by Ctrl-C",
}
TABLE = "\b\nExit codes:\n" + "\n".join(
    f"  {code}  {meaning}" for code, meaning in MEANINGS.items() if code < NOT_EXECUTABLE
)

_CODES: dict[type[UringError], int] = {
    # Unavailable comes first, because a lock timeout error can be both Unavailable and Conflict.
    Unavailable: UNAVAILABLE,
    NotFound: NOT_FOUND,
    BadRequest: BAD_USE,
    Conflict: CONFLICT,
    PreconditionFailed: CONFLICT,
}


def code_of(error: UringError) -> int:
    """Return the exit code for ``error``."""
    if not error.definite:
        return UNKNOWN
    return next((code for kind, code in _CODES.items() if isinstance(error, kind)), FAILED)


def code_of_process(returncode: int) -> int:
    """Return a child's exit code as a shell would report it."""
    return returncode if returncode >= 0 else BY_SIGNAL - returncode


class Stop(click.ClickException):
    """Exits with ``code``, after printing ``text`` to stderr."""

    def __init__(self, code: int, text: str = "") -> None:
        super().__init__(text)
        self.exit_code = code  # type: ignore[misc]

    def show(self, file: Any = None) -> None:
        """Print the text, if there is one."""
        if self.message:
            click.echo(f"uring: {printable(self.message)}", file=file, err=True)
        if hint := reading_hint(self.message):
            click.echo(hint, file=file, err=True)


@contextmanager
def short_errors() -> Iterator[None]:
    """Report invalid input as a one-line error, without click's usage message."""
    try:
        yield
    except InputError as problem:
        raise Stop(BAD_USE, str(problem)) from None
    except click.MissingParameter:
        raise
    except click.BadParameter as problem:
        raise Stop(BAD_USE, problem.format_message()) from None
