"""Runs the coroutines of commands, with Twisted or without, and prints their results."""

from __future__ import annotations

import functools
import os
import re
import signal
import sys
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import click
import msgspec

from uring.cli import exit_codes
from uring.cli import short_client as blocking
from uring.cli.progress import progress_bar as progress_bar
from uring.cli.settings import Settings as Settings
from uring.cli.settings import Stop as Stop
from uring.cli.settings import short_errors
from uring.errors import Unauthorized, UringError
from uring.inputs import escaping

_NUMBER = re.compile(r"-?[0-9]*")  # or an empty cell


@contextmanager
def errors_as_exits() -> Iterator[None]:
    """Turn errors into messages and exit codes."""
    try:
        with short_errors():
            yield
    except UringError as error:
        raise Stop(exit_codes.code_of(error), _explained(error)) from error
    except UnicodeEncodeError as error:
        raise Stop(exit_codes.BAD_USE, f"{error.object!r} is not UTF-8") from None
    except BrokenPipeError:
        raise
    except OSError as error:  # for example, the disk of the output is full
        place = "" if error.filename is None else f"{error.filename}: "
        raise Stop(exit_codes.FAILED, f"{place}{error.strerror or error}") from None
    except KeyboardInterrupt:
        raise Stop(exit_codes.INTERRUPTED) from None


def _explained(error: UringError) -> str:
    """Return the text of an error, and why no token was sent if that is its cause."""
    context = click.get_current_context(silent=True)
    settings = context.find_object(Settings) if context else None
    if (
        isinstance(error, Unauthorized)
        and settings
        and settings.withholds_token(settings.endpoints)
    ):
        return (
            f"{error}.  The token of the settings file is only for its endpoints, and for nodes "
            "that its ca verifies; for others, use --token-file or URING_TOKEN"
        )
    return str(error)


def with_blocking_client(act: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Let click call the coroutine function ``act(client, settings, ...)`` without Twisted.

    It may await the requests of its client, and nothing else.
    """

    @click.pass_obj
    @functools.wraps(act)
    def run(settings: Settings, /, *args: Any, **kwargs: Any) -> None:
        async def work() -> None:
            client = settings.blocking_client()
            try:
                await act(client, settings, *args, **kwargs)
            finally:
                await client.close()

        # Clean up as after Ctrl-C.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        with errors_as_exits():
            blocking.run(work())

    return run


def with_client(act: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Let click call the coroutine function ``act(client, settings, ...)`` in Twisted's reactor."""

    @click.pass_obj
    @functools.wraps(act)
    def run(settings: Settings, /, *args: Any, **kwargs: Any) -> None:
        settings.nodes  # noqa: B018  # without a cluster, the command ends before Twisted starts

        async def work(reactor: Any) -> None:
            async with settings.client() as client:
                await act(client, settings, *args, **kwargs)

        in_reactor(work)

    return run


def in_reactor(work: Callable[[Any], Awaitable[None]]) -> None:
    """Run ``work(reactor)``, and end the process with the exit code of what it raises."""
    from twisted.internet.defer import CancelledError, Deferred
    from twisted.internet.task import react

    async def guarded(reactor: Any, ended: Deferred[None]) -> None:
        try:
            with errors_as_exits():
                await work(reactor)
        except click.ClickException as problem:
            problem.show()
            raise SystemExit(problem.exit_code) from None
        except CancelledError:
            raise SystemExit(exit_codes.INTERRUPTED) from None
        except BrokenPipeError:  # for example, "head" has ended
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # Python writes the rest when it exits
            raise SystemExit(1) from None  # as click does without Twisted
        finally:
            ended.callback(None)

    def start(reactor: Any) -> Deferred[None]:
        ended: Deferred[None] = Deferred()
        running = Deferred.fromCoroutine(guarded(reactor, ended))

        def interrupt() -> Deferred[None]:
            """Let the command clean up before the reactor stops."""
            for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(each, signal.SIG_IGN)  # the reactor cannot be stopped twice
            running.cancel()
            return ended

        reactor.addSystemEventTrigger("before", "shutdown", interrupt)
        if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:  # otherwise, nohup has started us
            signal.signal(signal.SIGHUP, reactor.sigTerm)
        return running

    react(start)


def show_json(value: Any) -> None:
    """Print ``value`` as one line of JSON."""
    text = msgspec.json.encode(value).decode()
    click.echo((escaping.printable_json(text) if sys.stdout.isatty() else text).encode())


def show_text(text: str | bytes) -> None:
    """Print users' text: escaped on a terminal, and unchanged in a pipe or a file.

    A text gets a line end.  Bytes get one only on a terminal.
    """
    if sys.stdout.isatty():
        shown = text if isinstance(text, str) else text.decode("utf-8", "backslashreplace")
        click.echo(escaping.printable(shown).encode(sys.stdout.encoding, "backslashreplace"))
    elif isinstance(text, str):  # click would remove escape sequences from a text
        click.echo(text.encode("utf-8", "surrogateescape"))
    else:
        click.echo(text, nl=False)


def fields(source: object, *names: str) -> dict[str, Any]:
    """Return attributes as a JSON object."""
    return {name: getattr(source, name) for name in names}


def show(settings: Settings, value: Any, text: object = None) -> None:
    """Print ``value`` as JSON, or else ``text`` if there is one."""
    if settings.json:
        show_json(value)
    elif text is not None:
        show_text(str(text))


def show_table(rows: Iterable[Sequence[Any]], *heads: str) -> None:
    """Print rows in aligned columns; numbers to the right."""
    lines = [list(heads), *([one_line(value) for value in row] for row in rows)]
    columns = list(zip(*lines, strict=True))
    widths = [max(map(len, column)) for column in columns]
    numeric = [len(column) > 1 and all(map(_NUMBER.fullmatch, column[1:])) for column in columns]
    for line in lines:
        cells = (
            cell.rjust(width) if right else cell.ljust(width)
            for cell, width, right in zip(line, widths, numeric, strict=True)
        )
        click.echo("  ".join(cells).rstrip())


def one_line(value: Any) -> str:
    """Return ``value`` on one line, with control characters escaped."""
    if value is None:
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return escaping.one_line(str(value))
