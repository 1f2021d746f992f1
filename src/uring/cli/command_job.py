"""Makes a job of the user's command, for ``uring cron`` and ``uring work``."""

import logging
import signal
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any

import click
import msgspec
from attrs import define, field

from uring.cli.command_under_lock import Holder, KilledWhilePaused, Output
from uring.cli.exit_codes import BY_SIGNAL, Stop
from uring.cli.output_tail import OutputTail
from uring.cli.parameter_types import Duration
from uring.cli.with_client import on_signals
from uring.client.internal import await_interrupted_jobs, hand_over_runs
from uring.client.jobs.lifecycle import Service
from uring.client.jobs.retry_options import Snooze
from uring.client.sync import Run
from uring.client.wrappers import core_of
from uring.utils.inputs.escaping import printable
from uring.utils.runtime import threaded

SHORT_OUTPUT_LENGTH = 200
"""How much output the error of an item or partition has.  They have no stored traceback."""
_STOPPED = {BY_SIGNAL + each for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)}
"""The exit codes of a command that was killed by SIGTERM, SIGINT or SIGHUP."""

COMMAND = click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
KEEP_OUTPUT = click.option(
    "--keep-output",
    is_flag=True,
    help="Save the end of a failed attempt's output.  COMMAND then writes to a pipe, not a "
    "terminal.",
)


def combined(*decorators: Callable[[Any], Any]) -> Callable[[Any], Any]:
    def decorate(function: Any) -> Any:
        for each in reversed(decorators):
            function = each(function)
        return function

    return decorate


retry_options = combined(
    click.option(
        "--retries",
        type=click.IntRange(0),
        default=0,
        show_default=True,
        help="How many times to retry a failed run.",
    ),
    click.option(
        "--max-attempts",
        type=click.IntRange(1),
        metavar="N",
        help="Give up on a run after N attempts, including crashes.",
    ),
    click.option(
        "--time-limit", type=Duration(0.001), help="Stop COMMAND and fail the run after this time."
    ),
)


class CommandFailed(Exception):
    """The command could not be started, or has exited with an error."""


@define(eq=False)
class CommandJob:
    """Turns a command's exit into a job's result.

    :param execute: Runs the command with the given variables, and returns its exit code.
    """

    _program: str
    _execute: Callable[[Any, dict[str, str], Output], int]
    _keep_output: bool
    _is_stopping: bool = field(default=False, init=False)

    def attach(self, worker: Any, name: str, interrupts: bool = False) -> None:
        """Make signals stop ``worker``, and print its log messages after ``name``.

        :param interrupts: Whether Ctrl-C must stop the running timers, because their commands do
            not get it from the terminal.
        """
        core = core_of(worker)
        if isinstance(core, Service):
            await_interrupted_jobs(core)  # the command is killed if it does not stop
        handler = logging.StreamHandler()
        handler.setFormatter(_OneLine(name))
        logging.getLogger("uring.client").addHandler(handler)

        def stop(number: int) -> None:
            self._is_stopping = True
            in_loop = threaded.process_loop().call_from_thread
            in_loop(core.stop)
            if interrupts and number == signal.SIGINT:
                in_loop(lambda: hand_over_runs(core))

        on_signals(stop)

    def attempt(self, run: Run) -> None:
        """Make one attempt of a schedule's or timer's run."""
        variables = {"URING_DUE": run.due.isoformat(), "URING_ATTEMPT": str(run.attempt)}
        variables["URING_RUN_ID"] = run.id
        if run.timer is not None:
            variables |= {"URING_TIMER": run.timer, "URING_DATA": as_json(run.data)}
        code, output = self._call(run, variables)
        if code in _STOPPED and self._is_stopping:
            # The command was killed because this process is shutting down.  Cancel the run instead
            # of failing it, so that another process retries it.
            raise threaded.ThreadedRuntime.Cancelled
        if code:
            error = CommandFailed(f"{self._program} failed with exit code {code}")
            if output:
                error.add_note(f"The end of its output:\n{output}")
            raise error

    def serve(self, share: Holder, variables: dict[str, str], may_finish: bool) -> None:
        """Run the command for an item or a partition, until it exits or is stopped."""
        code, output = self._call(share, variables)
        if self._is_stopping:  # a service manager may have signalled the command before us
            share.wait_lost()
        if not share.is_held or (may_finish and not code):
            return
        text = f"failed with exit code {code}" if code else "stopped by itself, with exit code 0"
        if output:
            text += f"; the end of its output: {output[-SHORT_OUTPUT_LENGTH:]}"
        raise CommandFailed(f"{self._program} {text}")

    def _call(self, holder: Holder, variables: dict[str, str]) -> tuple[int, str]:
        tail = OutputTail()
        try:
            with tail.pipes() if self._keep_output else nullcontext((None, None)) as output:
                code = self._execute(holder, variables, output)
        except Stop as error:
            if isinstance(error, KilledWhilePaused) and isinstance(holder, Run):
                logging.getLogger("uring.client").warning(error.message)
                raise Snooze(0) from None  # this is not the job's failure
            raise CommandFailed(error.message) from None
        return code, tail.text


def as_json(data: Any) -> str:
    return msgspec.json.encode(data).decode()


class _OneLine(logging.Formatter):
    """A log formatter that shows an exception's message instead of its traceback."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name

    def format(self, record: logging.LogRecord) -> str:
        reason = f": {record.exc_info[1]}" if record.exc_info and record.exc_info[1] else ""
        return printable(f"{self._name}: {record.getMessage()}{reason}")
