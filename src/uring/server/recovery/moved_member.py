"""Keeps a copy of a member from starting at another address, and so taking the original's place.

A copy has the original's IDs, and the leader records whatever address a member announces.  Only the
operator knows whether the member has moved.
"""

import shlex
import socket

from uring.raft_node.peers.address import advertised, parse
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.failures import DirectoryError
from uring.server.options import Settings
from uring.server.recovery.recover import members_of
from uring.utils.inputs.addresses import canonical

COPY_ADVICE = (
    'To copy a cluster, run "uring backup FILE" against the original, and restore that file, which '
    "creates a cluster of its own (docs/operations/backups.md)"
)


class AddressChanged(DirectoryError):
    """One of several members would start at an address other than its record's."""


def recorded_address(directory: DataDirectory) -> str | None:
    """Return the address at which the other members know this directory's node, if any."""
    members = members_of(directory)
    own = members.get(directory.identity.node_id)
    # Until a record has this instance ID, its address is an operator's, or an earlier disk's.
    if len(members) < 2 or own is None or own.instance != directory.identity.instance_id:
        return None
    return own.address


def require_recorded_address(settings: Settings, directory: DataDirectory) -> None:
    """Raise AddressChanged for a new address, unless ``--moved-from`` names the old one.

    Once the move is in the log, the option no longer matches, so it confirms nothing in a clone.
    """
    recorded = recorded_address(directory)
    if recorded is None:
        return
    address = advertised(settings.advertise or settings.endpoint)
    if any(each and _is_same_address(each, recorded) for each in (address, settings.moved_from)):
        return
    raise AddressChanged(
        f"{settings.data_dir}: member {settings.node_id} was at {recorded}, and would now be at "
        f"{address}.  This may be another cluster's disk, or a copy, which could take the "
        "original's place and lose its writes.  Check that the right disk is mounted.  If the "
        f"member has moved, start it with --moved-from {shlex.quote(recorded)}.  If the others "
        "have moved too, also name each one's new address with --peer HOST:PORT.  If its address "
        f"keeps changing, also --advertise a host name.  {COPY_ADVICE}"
    )


def _is_same_address(first: str, second: str) -> bool:
    (host, port), (other_host, other_port) = parse(first), parse(second)
    if port != other_port:
        return False
    return canonical(host) == canonical(other_host) or bool(_resolve(host) & _resolve(other_host))


def _resolve(host: str) -> set[str | int]:
    try:
        return {address[0] for *_, address in socket.getaddrinfo(host, None)}
    except OSError, UnicodeError:
        return set()
