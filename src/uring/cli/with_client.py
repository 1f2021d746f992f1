"""Decorators that give a command a client, and convert errors and signals to exit codes."""

import functools
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop, short_errors
from uring.cli.settings import Settings
from uring.errors import Unauthorized, UringError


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
    except OSError as error:  # for example, stdout is a file on a full disk
        place = "" if error.filename is None else f"{error.filename}: "
        raise Stop(exit_codes.FAILED, f"{place}{error.strerror or error}") from None
    except KeyboardInterrupt:
        raise Stop(exit_codes.INTERRUPTED) from None


def _explained(error: UringError) -> str:
    """Return the error message.  For Unauthorized, add why no token was sent, if that is known."""
    context = click.get_current_context(silent=True)
    settings = context.find_object(Settings) if context else None
    if isinstance(error, Unauthorized) and settings and (reason := settings.why_no_token()):
        return f"{error}.  {reason}"
    return str(error)


def on_signals(handler: Callable[[int], object]) -> None:
    """Call ``handler`` for the signals that ask this process to exit."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # If SIGINT or SIGHUP is ignored (because of nohup or a shell's &), install no handler, so
        # that child processes keep ignoring the signal too.
        if number == signal.SIGTERM or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda number, frame: handler(number))


def _interrupt(number: int) -> None:
    on_signals(lambda number: None)  # a second signal must not abort the cleanup
    raise KeyboardInterrupt


def with_settings(act: Callable[..., None]) -> Callable[..., None]:
    """Decorate a command to receive ``settings``, and to treat SIGTERM and SIGHUP like Ctrl-C."""

    @click.pass_obj
    @functools.wraps(act)
    def run(*args: Any, **kwargs: Any) -> None:
        on_signals(_interrupt)
        with errors_as_exits():
            act(*args, **kwargs)

    return run


def with_client(act: Callable[..., None]) -> Callable[..., None]:
    """Decorate a command to receive a blocking ``client`` and ``settings``."""

    @with_settings
    @functools.wraps(act)
    def run(settings: Settings, /, *args: Any, **kwargs: Any) -> None:
        with settings.blocking_client() as client:
            act(client, settings, *args, **kwargs)

    return run


def group_with_default(
    subcommand: str, accepts_etcd: bool = False
) -> Callable[[Callable[[], None]], click.Group]:
    """Like ``click.group``, for a function without code.  Runs ``subcommand`` if none is named."""

    def decorate(described: Callable[[], None]) -> click.Group:
        @click.group(described.__name__, help=described.__doc__, invoke_without_command=True)
        @click.pass_context
        def group(context: click.Context) -> None:
            context.obj.accepts_etcd = accepts_etcd
            if context.invoked_subcommand is None:
                context.invoke(group.commands[subcommand])

        return group

    return decorate
