"""The address of an etcd cluster: ``etcd://HOST:PORT,HOST:PORT/PREFIX``."""

from __future__ import annotations

from urllib.parse import parse_qsl, unquote

from attrs import frozen

from uring.client.endpoints import SECURE, endpoint

SCHEMES = {"etcd://": "", "etcds://": SECURE}
"""The schemes, and what the endpoints begin with; the second one stands for TLS."""
DEFAULT_PREFIX = "/uring/"


@frozen
class EtcdAddress:
    endpoints: tuple[str, ...]
    """As :func:`uring.client.endpoints.endpoint` returns them."""
    prefix: bytes
    """All keys of uring begin with this."""
    ca: str | None = None
    """The file of the authority that has signed the certificates of etcd."""
    certificate: tuple[str, str] | None = None
    """The files of our own certificate and its key, if etcd requires one."""


def parse(text: str) -> EtcdAddress:
    """Return the address in ``text``.  Raises ValueError."""
    for scheme, start in SCHEMES.items():
        if text.startswith(scheme):
            place, _, query = text.removeprefix(scheme).partition("?")
            hosts, _, path = place.partition("/")
            endpoints = tuple(endpoint(start + host) for host in hosts.split(","))
            prefix = f"/{unquote(path).strip('/')}/" if path.strip("/") else DEFAULT_PREFIX
            return EtcdAddress(endpoints, prefix.encode(), *_files(query, bool(start)))
    raise ValueError(
        f"{text!r} is not the address of an etcd cluster; use etcd://HOST:PORT,HOST:PORT or, with "
        "TLS, etcds://HOST:PORT"
    )


def _files(query: str, has_tls: bool) -> tuple[str | None, tuple[str, str] | None]:
    """Return the files of the authority, and of the certificate and its key."""
    files = dict(parse_qsl(query))
    ca, cert, key = (files.pop(name, None) for name in ("ca", "cert", "key"))
    if files or (query and not has_tls) or (cert is None) != (key is None):
        raise ValueError(
            f"{query!r}: after the question mark, write ca=FILE, or cert=FILE&key=FILE, or both; "
            "they need etcds://"
        )
    return ca, None if cert is None or key is None else (cert, key)
