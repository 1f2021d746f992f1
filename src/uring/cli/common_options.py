"""The options that every command accepts, before or after its name, and their precedence."""

from __future__ import annotations

import copy
from typing import Any

import click
from click.core import ParameterSource

from uring.cli.parameter_types import Duration, Parsed
from uring.cli.settings import Source, parse_endpoints

_PRECEDENCE = (
    ParameterSource.DEFAULT_MAP,
    ParameterSource.ENVIRONMENT,
    ParameterSource.COMMANDLINE,
)
"""The settings file, a variable, and an option.  Each overrides those before it."""


def _authorities(file: str) -> str:
    from uring.utils.runtime.tls_contexts import authorities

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
    if source not in _PRECEDENCE:
        return
    if option.name == "output" and value == "table":  # the name in the first release
        value = "text"
    earlier = context.obj.sources.get(option.name)  # from before the name of the command
    if earlier is None or _PRECEDENCE.index(source) >= _PRECEDENCE.index(earlier.kind):
        setattr(context.obj, option.name, value)
        context.obj.sources[option.name] = Source(source, option.source(context))


def _option(*names: str, **more: Any) -> click.Option:
    return _CommonOption(names, callback=_keep, expose_value=False, **more)


OPTIONS = (
    _option(
        *("endpoints", "-e", "--endpoint", "--endpoints"),
        type=Parsed("endpoints", parse_endpoints),
        show_envvar=True,
        metavar="HOST:PORT,...",
        help="Nodes to connect to; one is enough.  For TLS, use https://HOST:PORT.  [default: the "
        "cluster on this machine]",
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
        help="Your client certificate, if the nodes require one.",
    ),
    _option(
        *("key_file", "--key"),
        envvar="URING_KEY",
        show_envvar=True,
        metavar="FILE",
        help="The private key for --cert, if stored separately.",
    ),
    _option(
        "--token-file",
        show_envvar=True,
        metavar="FILE",
        help="File with your access token.  Alternatively, set URING_TOKEN.",
    ),
    _option(
        *("--output", "-o"),
        type=click.Choice(["text", "json", "table"]),
        metavar="[text|json]",
        show_envvar=True,
        help="Output format.  [default: text on a terminal, JSON in a pipe or file]",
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
        help="How long to keep trying, including retries and failover.",
    ),
    _option(
        "--patience",
        type=Duration(0, 3600),
        hidden=True,  # deprecated, but scripts for the first release use it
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
