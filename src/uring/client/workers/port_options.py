"""Checks the options of the port on which a worker accepts other workers."""

import ipaddress
import os
import socket
from contextlib import suppress
from typing import Any, NamedTuple

from attrs import frozen

from uring.client.configuration import Configuration
from uring.client.errors import InvalidValue
from uring.core.recipes.argument_checks import check_flag, check_text
from uring.utils.runtime.endpoints import SECURE, endpoint, host_and_port


class Terms(NamedTuple):
    """How error messages refer to what a port is used for."""

    traffic: str
    cargo: str
    key_option: str
    guide: str


@frozen
class PortOptions:
    listen: tuple[str, int]
    advertise: tuple[str, int]
    """A port of 0 stands for the port that the worker listens on."""
    certificate: tuple[str, str] | None

    def address(self, bound_port: int) -> str:
        """Return the endpoint at which other workers reach this one."""
        host, port = self.advertise
        scheme = "" if self.certificate is None else SECURE
        return f"{scheme}{f'[{host}]' if ':' in host else host}:{port or bound_port}"


def check_port_options(
    configuration: Configuration,
    terms: Terms,
    *,
    listen: Any,
    advertise: Any,
    cert: Any,
    key: Any,
    plaintext: Any,
) -> PortOptions:
    bound = _address("listen", listen)
    advertised = bound if advertise is None else _address("advertise", advertise)
    if _is_wildcard(advertised[0]):
        raise InvalidValue(
            f"the wildcard address {advertised[0]} cannot be advertised, because it would lead "
            'other workers to themselves; pass an address that they reach: advertise="HOST:PORT"'
        )
    if not is_loopback(advertised[0]) and configuration.is_for_one_machine:
        raise InvalidValue(
            f'this worker advertises {advertised[0]}, but the node of "uring up -- COMMAND" is for '
            "this machine only, so each machine would own every key; use 127.0.0.1, or create a "
            'cluster with "uring init" and set URING_ENDPOINTS (see docs/operations/one-node.md)'
        )
    is_plain = check_flag("plaintext", plaintext)
    certificate = _certificate(configuration.located(), terms, cert, key, is_plain, advertised[0])
    exposed = [host for host, _ in (advertised, bound) if not is_loopback(host)]
    if exposed and certificate is None and not is_plain:
        raise InvalidValue(
            f"{exposed[0]} is not a loopback address, so {terms.traffic} would send your data over "
            f"the network unencrypted; {_remedy(terms)}"
        )
    return PortOptions(bound, advertised, certificate)


def is_loopback(host: str) -> bool:
    with suppress(ValueError):
        return ipaddress.ip_address(host).is_loopback
    return host.lower().removesuffix(".").rpartition(".")[2] == "localhost"


def _address(name: str, text: Any) -> tuple[str, int]:
    with suppress(ValueError):
        if "://" not in check_text(name, text):
            return host_and_port(endpoint(text))
    raise InvalidValue(f'{name} must be "HOST:PORT", such as "10.0.0.1:9001", not {text!r}')


def _is_wildcard(host: str) -> bool:
    with suppress(OSError):  # unlike ipaddress, this knows short forms such as "0"
        return not any(socket.inet_aton(host))
    with suppress(ValueError):
        address = ipaddress.IPv6Address(host)
        return (address.ipv4_mapped or address).is_unspecified
    return False


def _endpoints(configuration: Configuration) -> tuple[str, ...]:
    if configuration.etcd is None:
        return configuration.endpoints
    from uring.client.etcd.transport import address_of  # lazy: the client's wheel lacks it

    return address_of(configuration).endpoints


def _remedy(terms: Terms) -> str:
    return (
        f"pass this worker's certificate as cert= and {terms.key_option}=, or accept that with "
        "plaintext=True"
    )


def _certificate(
    configuration: Configuration, terms: Terms, cert: Any, key: Any, plaintext: bool, host: str
) -> tuple[str, str] | None:
    if cert is not None and plaintext:
        raise InvalidValue("pass either cert or plaintext=True, not both")
    if cert is None and key is None:
        if not plaintext and any(each.startswith(SECURE) for each in _endpoints(configuration)):
            raise InvalidValue(
                f"the cluster uses TLS, but {terms.traffic} would send your data unencrypted; "
                f"{_remedy(terms)}"
            )
        return None
    from uring.utils.runtime.tls_contexts import own_certificate, server_certificate_problem

    files = own_certificate(cert and os.fspath(cert), key and os.fspath(key))
    if files is not None and (problem := server_certificate_problem(*files, host)):
        raise InvalidValue(
            f"{files[0]} {problem}, so other workers could not send {terms.cargo} to this one; "
            f"pass a server certificate for {host}, or change advertise= (see {terms.guide})"
        )
    return files
