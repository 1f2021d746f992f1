"""The options that every command accepts, before or after its name, and the clients they describe.

This module imports little, because it is needed even for ``uring --version``.
"""

from __future__ import annotations

import copy
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from uring.cli import exit_codes
from uring.cli.parameters import Duration
from uring.cli.settings_file import Default
from uring.client.endpoints import endpoint
from uring.inputs.addresses import split_list
from uring.inputs.escaping import printable
from uring.inputs.files import InputError, read_secret

if TYPE_CHECKING:
    from uring.client import Client
    from uring.client.rest import RestClient

NO_CLUSTER = """\
no cluster was found on this machine.
To start one, run "uring up".  To use another one, name a node of it: --endpoint HOST:PORT, or set
the variable URING_ENDPOINTS."""


class Stop(click.ClickException):
    """Ends the command with ``code``, after ``text`` on the standard error output."""

    def __init__(self, code: int, text: str = "") -> None:
        super().__init__(text)
        self.exit_code = code  # type: ignore[misc]

    def show(self, file: Any = None) -> None:
        """Print the text, if there is one."""
        if self.message:
            click.echo(f"uring: {printable(self.message)}", file=file, err=True)


@contextmanager
def short_errors() -> Iterator[None]:
    """Report wrong input in one line, without the usage of the command."""
    try:
        yield
    except InputError as problem:
        raise Stop(exit_codes.BAD_USE, str(problem)) from None
    except click.MissingParameter:
        raise
    except click.BadParameter as problem:
        raise Stop(exit_codes.BAD_USE, problem.format_message()) from None


class Parsed(click.ParamType):  # type: ignore[type-arg]
    """The type of options that ``parse`` converts.  It raises ValueError for wrong values."""

    def __init__(self, name: str, parse: Callable[[str], Any]) -> None:
        self.name = name
        self._parse = parse

    def convert(
        self, value: Any, param: click.Parameter | None, context: click.Context | None
    ) -> Any:
        """See click.ParamType."""
        try:
            return self._parse(value) if isinstance(value, str) else value
        except ValueError as problem:
            self.fail(str(problem), param, context)


@dataclass  # attrs would take longer to import
class Settings:
    """The values of these options, from the command line, the environment or a file."""

    endpoints: tuple[str, ...] = ()
    timeout: float = 10.0
    patience: float | None = None
    """How long to try again, as in the first release.  ``timeout`` is then for each attempt."""
    output: str | None = None
    """The form of the output, "text" or "json".  None: text on a terminal, otherwise JSON."""
    ca: str | None = None
    cert_file: str | None = None
    key_file: str | None = None
    token_file: str | None = None
    defaults: Mapping[str, Default] = field(default_factory=dict, compare=False)
    """The content of the settings file."""
    sources: dict[str, str] = field(default_factory=dict, compare=False)
    """The option, the variable or the line of the file that has set each field, for messages."""

    @property
    def nodes(self) -> tuple[str, ...]:
        """The endpoints that the user named, or those of a cluster on this machine.

        Raises Stop if there is neither.
        """
        from uring.client import discovery

        found = self.endpoints or discovery.find()
        if not found:
            raise Stop(exit_codes.UNAVAILABLE, NO_CLUSTER)
        return found

    @property
    def _access(self) -> tuple[str | None, str | None]:
        """The authority and the token file of ``uring up --secure``, if that cluster is used."""
        if self.endpoints:
            return None, None
        from uring.client import discovery

        return discovery.access_to(discovery.running())

    @property
    def json(self) -> bool:
        """Whether to print JSON instead of text."""
        return self.output == "json" if self.output else not sys.stdout.isatty()

    @property
    def token(self) -> str | None:
        """The token from the file or from URING_TOKEN.  Raises click.BadParameter.

        The message does not contain the value, which may be the token itself.
        """
        from uring.client.configuration import token_in_environment
        from uring.client.transport import authorization

        token, source = token_in_environment(), "URING_TOKEN"
        try:
            if self.token_file is not None:
                source = self.sources.get("token_file", "--token-file")
                token = read_secret(self.token_file, source).strip()
            elif token is None and (file := self._access[1]):
                source = file
                token = read_secret(file, source)
            authorization(token)
        except InputError as problem:
            raise click.BadParameter(problem.cause, param_hint=source) from None
        except ValueError as problem:
            raise click.BadParameter(str(problem), param_hint=source) from None
        return token

    @property
    def certificate(self) -> tuple[str, str] | None:
        """The files of the client's certificate and its key.  Raises click.BadParameter."""
        if self.cert_file is None and self.key_file is None:
            return None
        from uring.client.authorities import own_certificate

        try:
            return own_certificate(self.cert_file, self.key_file)
        except ValueError as problem:
            raise click.BadParameter(str(problem), param_hint="--cert and --key") from None

    def client(self, *nodes: str, timeout: float = float("inf"), retry: bool = True) -> Client:
        """Return a client for Twisted, for all nodes or for these, with at most this timeout."""
        from uring.client import Client

        files: dict[str, Any] = dict(zip(("cert", "key"), self.certificate or (), strict=False))
        if self.patience is not None and retry and timeout == float("inf"):
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
                return Client(
                    *(nodes or self.nodes),
                    timeout=self.timeout,
                    patience=self.patience,
                    repeat=True,
                    ca=self.ca or self._access[0],
                    token=self.token,
                    **files,
                )
        return Client(
            *(nodes or self.nodes),
            timeout=min(self.timeout, timeout),
            retry=retry,
            wait_for_ready=False,
            ca=self.ca or self._access[0],
            token=self.token,
            **files,
        )

    def blocking_client(self, *nodes: str) -> RestClient:
        """Return a client without Twisted, for all nodes, or for these without retries."""
        from uring.client.blocking import BlockingTransport
        from uring.client.configuration import patient_limits
        from uring.client.rest import RestClient
        from uring.client.transport import Limits

        retry, nodes = not nodes, nodes or self.nodes
        limits = Limits(self.timeout, None, retry, wait_for_ready=False)
        if self.patience is not None and retry:
            limits = patient_limits(self.timeout, self.patience, True, len(nodes))
        ca = self.ca or self._access[0]
        transport = BlockingTransport(nodes, limits, ca, self.token, self.certificate)
        if sys.stderr.isatty():
            transport.on_wait = lambda: click.echo(
                f"No node can answer.  Trying again for {self.patience or self.timeout:g} s ...",
                err=True,
            )
        return RestClient(transport)


def _endpoints(given: str) -> tuple[str, ...]:
    if given.startswith(("etcd://", "etcds://")):  # it may contain a password
        raise ValueError(
            "the commands cannot use etcd directly; start a process with `twistd -n --pidfile="
            " uring --engine etcd://... -e 127.0.0.1:8080`, and name that endpoint"
        )
    found = tuple(map(endpoint, split_list(given)))
    if not found:
        raise ValueError("name at least one node, as host:port")
    return found


def _authorities(file: str) -> str:
    from uring.client.blocking import authorities

    authorities(file)
    return file


class _CommonOption(click.Option):
    """An option whose errors name the variable or the line of the file that has set it."""

    def source(self, context: click.Context) -> str:
        assert self.name is not None
        match context.get_parameter_source(self.name):
            case ParameterSource.ENVIRONMENT:
                return str(self.envvar or f"{context.auto_envvar_prefix}_{self.name.upper()}")
            case ParameterSource.DEFAULT_MAP if self.name in context.obj.defaults:
                return str(context.obj.defaults[self.name].source)
        return max(self.opts, key=len)

    def get_error_hint(self, context: Any) -> str:
        """See click.Parameter."""
        return super().get_error_hint(context) if context is None else self.source(context)


def _keep(context: click.Context, option: Any, value: Any) -> None:
    """Set the field of Settings that is named after an option."""
    assert option.name is not None
    source = context.get_parameter_source(option.name)
    if source in (None, ParameterSource.DEFAULT):
        return
    if option.name == "output" and value == "table":  # the name in the first release
        value = "text"
    is_unset = getattr(context.obj, option.name) == getattr(Settings(), option.name)
    if source is ParameterSource.COMMANDLINE or is_unset:
        setattr(context.obj, option.name, value)
        context.obj.sources[option.name] = option.source(context)


def _option(*names: str, **more: Any) -> click.Option:
    return _CommonOption(names, callback=_keep, expose_value=False, **more)


OPTIONS = (
    _option(
        *("endpoints", "-e", "--endpoint", "--endpoints"),
        type=Parsed("endpoints", _endpoints),
        show_envvar=True,
        metavar="HOST:PORT,...",
        help="Nodes of the cluster; one is enough.  For TLS write https://HOST:PORT.  "
        "[default: the cluster that runs on this machine]",
    ),
    _option(
        "--ca",
        type=Parsed("file", _authorities),
        show_envvar=True,
        metavar="FILE",
        help="Certificate authorities to trust, instead of the system's.",
    ),
    _option(
        *("cert_file", "--cert"),
        envvar="URING_CERT",
        show_envvar=True,
        metavar="FILE",
        help="Your certificate, for nodes that require one.",
    ),
    _option(
        *("key_file", "--key"),
        envvar="URING_KEY",
        show_envvar=True,
        metavar="FILE",
        help="Its private key, unless it is in the same file.",
    ),
    _option(
        "--token-file",
        show_envvar=True,
        metavar="FILE",
        help="File with your access token.  You can also set URING_TOKEN to the token itself.",
    ),
    _option(
        *("--output", "-o"),
        type=click.Choice(["text", "json", "table"]),
        metavar="[text|json]",
        show_envvar=True,
        help="Form of the output.  [default: text on a terminal, JSON in a pipe or file]",
    ),
    *(
        _option(
            *("output", f"--{each}"),
            flag_value=each,
            allow_from_autoenv=False,
            help=f"Short for --output {each}.",
        )
        for each in ("text", "json")
    ),
    _option(
        "--timeout",
        type=Duration(0.001, 3600),
        default="10s",
        show_default=True,
        help="How long to try, also at other nodes and during an election.",
    ),
    _option(
        "--patience",
        type=Duration(0, 3600),
        hidden=True,  # --timeout is enough, but scripts for the first release use this
    ),
)


def keys_of_settings_file() -> dict[str, str]:
    """Return the parameter for each key of the settings file, which has the names of options."""
    return {
        max(option.opts, key=len).removeprefix("--"): option.name
        for option in OPTIONS
        if option.name and not option.is_flag
    }


def accept_everywhere(command: click.Command) -> None:
    """Let ``command`` and all commands below it accept the options after their names, too."""
    for option in OPTIONS:
        hidden = copy.copy(option)
        hidden.hidden = True  # "uring --help" lists them
        command.params.append(hidden)
    command.epilog = command.epilog or '"uring --help" lists more options, such as --json.'
    if isinstance(command, click.Group):
        for each in command.commands.values():
            accept_everywhere(each)
