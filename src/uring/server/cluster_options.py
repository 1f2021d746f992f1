"""Parses the options that ``uring init`` generates so that nodes form a cluster by themselves."""

import re

from uring.raft_node.peers.address import WILDCARDS, parse

_MEMBER = re.compile(r"([1-9][0-9]{0,17})=(.+)")
_TOKEN_DIGEST = re.compile(r"([0-9a-f]{16}):([0-9a-f]{64})")


def initial_members(text: str) -> dict[int, str]:
    """Parse --initial-cluster into a mapping from node ID to address.

    Raises ValueError if an entry is malformed, or if an ID or address occurs twice.
    """
    members: dict[int, str] = {}
    for entry in map(str.strip, text.split(",")):
        found = _MEMBER.fullmatch(entry)
        if found is None or not _is_address(found[2]):
            raise ValueError(
                f"--initial-cluster: {entry!r} is not a valid member; use "
                "1=HOST:PORT,2=HOST:PORT,..."
            )
        if int(found[1]) in members or found[2] in members.values():
            raise ValueError(f"--initial-cluster: the ID or the address of {entry!r} occurs twice")
        members[int(found[1])] = found[2]
    return members


def _is_address(text: str) -> bool:
    try:
        host, port = parse(text)
    except ValueError:
        return False
    return bool(port) and host not in WILDCARDS


def initial_peers(text: str, node_id: int, bootstrap: bool) -> list[str]:
    """Return the addresses of the other members in --initial-cluster.

    Raises ValueError if the list is invalid or lacks ``node_id``, or if --bootstrap is also set.
    """
    members = initial_members(text)
    if bootstrap:
        raise ValueError("--initial-cluster chooses the first node itself; omit --bootstrap")
    if node_id not in members:
        raise ValueError(
            f"--initial-cluster has no member with --id={node_id}; for a node that is added later, "
            "write --peer instead"
        )
    return [address for each, address in members.items() if each != node_id]


def token_digest(text: str) -> tuple[str, bytes]:
    """Parse --initial-token into (token ID, digest).  Raises ValueError if it is malformed."""
    found = _TOKEN_DIGEST.fullmatch(text)
    if found is None:  # Don't include the value in the message: it may be the secret token itself.
        raise ValueError(
            "--initial-token takes ID:DIGEST, never the token itself: the 16 hexadecimal digits "
            "before its dot, and the SHA-256 of the text after it"
        )
    return found[1], bytes.fromhex(found[2])


def with_certificate(endpoint: str | None, certificate: str | None, key: str | None) -> str | None:
    """Add ``certificate`` and ``key`` to an ``ssl:`` endpoint that doesn't specify its own.

    Any other endpoint is returned unchanged.
    """
    if endpoint is None or certificate is None or key is None:
        return endpoint
    if not endpoint.startswith("ssl:") or re.search(r":(certKey|privateKey)=", endpoint):
        return endpoint
    key = key.replace(":", r"\:")
    certificate = certificate.replace(":", r"\:")
    return f"{endpoint}:privateKey={key}:certKey={certificate}"
