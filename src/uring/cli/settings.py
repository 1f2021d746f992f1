"""The settings of a command: which cluster it uses, with which token and certificates.

This module imports little, because it is needed even for ``uring --version``.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from math import inf
from typing import TYPE_CHECKING, NamedTuple

import click
from click.core import ParameterSource

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.progress import warn
from uring.cli.settings_file import Default
from uring.utils.inputs.addresses import split_list
from uring.utils.inputs.escaping import printable
from uring.utils.inputs.files import InputError, read_pem
from uring.utils.inputs.misspellings import mistaken_variables
from uring.utils.runtime.endpoints import ETCD, SECURE, endpoint

if TYPE_CHECKING:
    from uring.client.local_cluster import LocalCluster
    from uring.client.sync import Client

NO_CLUSTER = """\
no cluster was found on this machine.
To start one, run "uring up".  To use another one, name one of its nodes: --endpoint HOST:PORT, or
set the variable URING_ENDPOINTS."""


class Source(NamedTuple):
    """Where a setting comes from."""

    kind: ParameterSource
    name: str
    """The option, the variable or the line of the file, for messages."""


class TokenScope(NamedTuple):
    """The nodes that may get a token that is stored together with its cluster's endpoints."""

    endpoints: tuple[str, ...]
    ca: str | None
    """The file with the authorities of the cluster."""

    def includes(self, endpoint: str, trusted: str | None) -> bool:
        """Tell whether a client that trusts the authorities in ``trusted`` may send the token.

        A client sends nothing before it has verified the certificate.  So any endpoint with TLS
        is included as long as the client trusts only the authorities of the cluster.
        """
        if endpoint.lower() in map(str.lower, self.endpoints):
            return True
        if not (endpoint.startswith(SECURE) and self.ca and trusted):
            return False
        try:
            return read_pem(trusted) == read_pem(self.ca)
        except InputError:
            return False


@dataclass  # attrs would take longer to import
class Settings:
    """The values of the common options, from the command line, the environment or a file."""

    endpoints: tuple[str, ...] = ()
    timeout: float = 10.0
    patience: float | None = None
    """How long to try again (deprecated).  If it is set, ``timeout`` is for each attempt."""
    output: str | None = None
    """The form of the output, "text" or "json".  None: text on a terminal, otherwise JSON."""
    ca: str | None = None
    cert_file: str | None = None
    key_file: str | None = None
    token_file: str | None = None
    defaults: Mapping[str, Default] = field(default_factory=dict, compare=False)
    """The content of the settings file."""
    sources: dict[str, Source] = field(default_factory=dict, compare=False)
    """The source of each field that has been set."""
    accepts_etcd: bool = False
    """Whether the command can do its work with an etcd:// address, and so without a node."""

    @cached_property
    def nodes(self) -> tuple[str, ...]:
        """The endpoints that the user named, or those of a cluster on this machine.

        Raises Stop if there is neither.
        """
        from uring.client import local_cluster

        self._warn_of_ignored_variables()
        if self._local is not None:
            return self._local.endpoints
        if _is_etcd(self.endpoints) and not self.accepts_etcd:  # the address may have a password
            raise Stop(
                exit_codes.BAD_USE,
                "only uring timers and uring schedules can use etcd directly; start a process with"
                " `twist uring --engine etcd://... -e 127.0.0.1:8080`, and name that"
                " endpoint",
            )
        found = self.endpoints or local_cluster.default_node()
        if not found:
            raise Stop(exit_codes.UNAVAILABLE, NO_CLUSTER)
        return found

    def _warn_of_ignored_variables(self) -> None:
        """Warn if the user may have meant another cluster than the default one."""
        source = self.sources.get("endpoints")
        if source is None or source.kind is ParameterSource.DEFAULT_MAP:
            if source is not None and "URING_ENDPOINTS" in os.environ:
                warn(f"URING_ENDPOINTS is empty; using {source.name}")
            for warning in mistaken_variables(os.environ):
                warn(warning)

    @cached_property
    def _local(self) -> LocalCluster | None:
        """The cluster of ``uring up``, unless the user has named endpoints."""
        if self.endpoints:
            return None
        from uring.client import local_cluster

        found = local_cluster.clusters()
        if len(found) > 1:
            text = (
                f'uring: {len(found)} "uring up" clusters are running; using the one at '
                f"{found[0].endpoints[0]} ({found[0].data}).  To choose another, use --endpoint."
            )
            click.echo(printable(text), err=True)
        return found[0] if found else None

    @property
    def authority(self) -> str | None:
        """The file with the authorities to trust; None for those of the system."""
        return self.ca or (self._local.ca if self._local else None)

    @property
    def json(self) -> bool:
        """Whether to print JSON instead of text."""
        return self.output == "json" if self.output else not sys.stdout.isatty()

    def _token_origin(self) -> tuple[str | None, str, TokenScope | None]:
        """Return the file of the token, its name for messages, and the nodes that may get it.

        Without a file, the token is URING_TOKEN.  Without a scope, every node may get it.
        """
        from uring.client.configuration import has_token_variable

        source = self.sources.get("token_file", Source(ParameterSource.COMMANDLINE, "--token-file"))
        if self.token_file is not None and source.kind is not ParameterSource.DEFAULT_MAP:
            return self.token_file, source.name, None
        if not has_token_variable():
            if self.token_file is not None:
                return self.token_file, source.name, self._scope_of_settings_file()
            if (local := self._local) and local.token_file:
                return local.token_file, local.token_file, TokenScope(local.endpoints, local.ca)
        return None, "URING_TOKEN", None

    def _scope_of_settings_file(self) -> TokenScope | None:
        listed = self.defaults.get("endpoints")
        ca = self.defaults.get("ca")
        if listed is None:
            return None
        try:
            return TokenScope(parse_endpoints(listed.value), ca.value if ca else None)
        except ValueError as problem:
            raise Stop(exit_codes.BAD_USE, f"{listed.source}: {problem}") from None

    def withholds_token(self, nodes: Sequence[str]) -> bool:
        """Tell whether there is a token, but one of these nodes must not get it."""
        _, _, scope = self._token_origin()
        return scope is not None and not all(scope.includes(each, self.authority) for each in nodes)

    def why_no_token(self) -> str | None:
        """Return the reason if a token that the user may expect was not sent."""
        from uring.client.configuration import has_token_variable, token_in_environment

        if self.withholds_token(self.endpoints):
            return (
                "The settings file's token is sent only to that file's endpoints and to nodes "
                "that its ca verifies; for others, use --token-file or URING_TOKEN"
            )
        if has_token_variable() and not (self._token_origin()[0] or token_in_environment()):
            return "URING_TOKEN or URING_TOKEN_FILE is empty; give it a value, or unset it"
        return None

    def token_for(self, nodes: Sequence[str]) -> str | None:
        """Return the token for a client of these nodes.  Raises click.BadParameter.

        The message does not contain the value, which may be the token itself.
        """
        from uring.client.configuration import read_token, token_in_environment
        from uring.client.transport.requests import authorization

        if self.withholds_token(nodes):
            return None
        file, source, _ = self._token_origin()
        try:
            token = token_in_environment() if file is None else read_token(file, source)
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
        from uring.utils.runtime.tls_contexts import own_certificate

        try:
            return own_certificate(self.cert_file, self.key_file)
        except ValueError as problem:
            raise click.BadParameter(str(problem), param_hint="--cert and --key") from None

    def blocking_client(self, *nodes: str, timeout: float = inf, retry: bool = True) -> Client:
        """Return a client for all nodes, or for ``nodes``, with at most this timeout.

        Unlike a program, a command fails immediately if no node can be reached.
        """
        from uring.client.configuration import configure, patient_limits
        from uring.client.sync import Client

        nodes = nodes or self.nodes
        seconds = min(self.timeout, timeout)
        token = self.token_for(nodes)
        (cert, key) = self.certificate or (None, None)
        found = configure(
            nodes, seconds, None, retry, False, self.authority, token, cert=cert, key=key
        )
        if retry and timeout == inf:
            if self.patience is not None:
                found = found._replace(
                    limits=patient_limits(seconds, self.patience, True, len(nodes))
                )
            if sys.stderr.isatty():
                text = f"No node can answer.  Trying again for {self.patience or seconds:g} s ..."
                found = found._replace(on_wait=lambda: click.echo(text, err=True))
        return Client._configured(found)


def _is_etcd(endpoints: Sequence[str]) -> bool:
    return any(each.startswith(ETCD) for each in endpoints)


def parse_endpoints(given: str) -> tuple[str, ...]:
    if _is_etcd([given]):
        from uring.etcd_engine.address import parse

        parse(given)
        return (given,)
    found = tuple(map(endpoint, split_list(given)))
    if not found:
        raise ValueError("name at least one node, as host:port")
    return found
