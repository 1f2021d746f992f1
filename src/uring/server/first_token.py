"""Configures protected mode, whose refusal prints the command that adds the first token."""

import os
import shlex

from uring.raft_node.peers.address import advertised, format_address, listening, parse
from uring.server.api.protected_mode import ProtectedMode
from uring.server.certificate_checks import is_for
from uring.server.options import Settings
from uring.server.security import Security
from uring.utils.inputs.addresses import canonical
from uring.utils.inputs.files import expand

_ADD = ("token", "add", "admin", "--role", "admin")


def protected_mode(settings: Settings, security: Security) -> ProtectedMode | None:
    if settings.insecure:
        return None
    host, port = parse(advertised(settings.advertise or settings.endpoint))
    listeners = [found[0] for found in map(listening, settings.endpoints) if found]
    command = shlex.join(_command(settings, security, host, port))
    return ProtectedMode(
        frozenset(map(canonical, (host, *listeners))),
        "this cluster has no token yet, so a node serves only clients on its own machine that do "
        f"not use a proxy; to add a token, run this on the node's machine: {command}",
    )


def _command(settings: Settings, security: Security, host: str, port: int) -> list[str]:
    """Return a command that adds a token as a local client.  ``host`` is the advertised one."""
    own_host, port = listening(settings.endpoint) or (host, port)
    tls = security.https.get(settings.endpoint)
    if tls is None:
        return ["uring", "-e", f"http://{format_address(own_host, port)}", *_ADD]
    # The advertised address may lead through another machine, so it is the second choice.
    for name in (own_host, host):
        if is_for(tls.files.certificates()[0], canonical(name)):
            # The node may not have its CA's file, but clients accept the certificate as its own CA.
            ca = os.path.abspath(expand(tls.files.certificate))
            return ["uring", "-e", f"https://{format_address(name, port)}", "--ca", ca, *_ADD]
    # The certificate has only a proxy's name.  This connection does not leave the machine.
    url = f"https://{format_address(own_host, port)}/tokens"
    return ["curl", "--insecure", "--data", '{"name":"admin","role":"admin"}', url]
