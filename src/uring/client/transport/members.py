"""The members' addresses that a client has learned, for when its own endpoints fail.

A learned address may have passed to another program since.  So it is first asked, without
credentials, which cluster it belongs to.  That guards against accidents, but is no authentication:
only TLS proves who answers.

It must also have a leader.  Otherwise, a member that was left over from a restore would keep the
client from following its endpoints to the new cluster.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple, Protocol
from weakref import WeakKeyDictionary

from uring.client.transport.requests import Answer
from uring.core.recipes.known_cluster import KnownCluster, digest_of
from uring.errors import Unavailable
from uring.utils.inputs.addresses import PLAIN, SECURE, is_loopback_address
from uring.utils.runtime import endpoints as addresses

ADDRESSES_MAX = 16


class Following(NamedTuple):
    """Which of the members' addresses a client may use, and with which scheme."""

    has_credentials: bool
    unencrypted: frozenset[str] = frozenset()
    """The endpoints that the user has written with http://."""
    is_allowed: Callable[[str], bool] | None = None

    def endpoint(self, source: str, address: str) -> str | None:
        """Give ``address`` the scheme of ``source``, or its lack of one.  Raises ValueError."""
        if "/" in address:
            raise ValueError("a node does not choose the scheme")
        if source.startswith(SECURE):
            address = SECURE + address
        elif source in self.unencrypted or not is_loopback_address(source):
            address = PLAIN + address
        found = addresses.endpoint(address, self.has_credentials)
        return found if self.is_allowed is None or self.is_allowed(found) else None


class Listener(Protocol):
    def members_changed(self, members: Members) -> None: ...


class Members:
    """If ``following`` is None, nothing is learned."""

    def __init__(self, cluster: KnownCluster, following: Following | None) -> None:
        self.endpoints: list[str] = []
        """The learned endpoints, newest first.  They can include the client's own.

        One that a member stops listing is dropped, because a copy of the cluster may be there."""
        self.digest = ""
        """Identifies the cluster that they belong to."""
        self.listeners: WeakKeyDictionary[Listener, None] = WeakKeyDictionary()
        self.former: set[str] = set()
        """The endpoints whose members have left.  Even the client's own then count as learned."""
        self._removed: dict[str, None] = {}
        self._cluster = cluster
        self._following = following
        cluster.followers[self] = None

    @property
    def is_following(self) -> bool:
        return self._following is not None

    def learn(
        self, source: str, digest: str, reported: Iterable[object], is_current: bool = True
    ) -> None:
        """Adopt the addresses that the node at ``source`` has reported for its cluster.

        A node accepts a WebSocket only while it is up to date.  A removed node may be far behind,
        so its addresses are only added to the known ones.
        """
        known = digest_of(self._cluster.id) or self.digest
        if self._following is None or not digest or known not in ("", digest):
            return
        found = []
        for address in reported:
            with suppress(ValueError):
                found.append(self._following.endpoint(source, str(address)))
        earlier = self.endpoints if digest == self.digest else []
        if found and is_current:
            self.former = {*self.former, *earlier}.difference(found)
            earlier = []
        kept = [each for each in [*found, *earlier] if each and each not in self.former]
        self._set(digest, list(dict.fromkeys(kept))[:ADDRESSES_MAX])

    def note_removed(self, endpoint: str) -> None:
        """Remember that one of the client's own endpoints is no member, and may name those."""
        if self.is_following:
            self._removed[endpoint] = None

    def candidates(self, own: Iterable[str]) -> list[str]:
        """Return the endpoints to ask once all of ``own`` have failed."""
        return [*(each for each in self.endpoints if each not in own), *self._removed]

    def verify(self, endpoint: str, answer: Answer) -> None:
        """Raise Unavailable unless this answer to ``GET /`` is from a member that has a leader."""
        found = answer.data if isinstance(answer.data, Mapping) else {}
        digest = str(found.get("cluster_digest") or "")
        if isinstance(successors := found.get("ask"), list):
            self.learn(endpoint, digest, successors, is_current=False)
        if not digest or digest != self.digest or digest_of(self._cluster.id) not in ("", digest):
            raise Unavailable(f"{endpoint} does not belong to this client's cluster any more")
        if found.get("has_leader") is not True:
            raise Unavailable(f"{endpoint} has no leader, or is no member any more")

    def cluster_replaced(self) -> None:
        self._removed.clear()
        self.former.clear()
        self._set("", [])

    def _set(self, digest: str, endpoints: list[str]) -> None:
        self.digest = digest
        self.endpoints = endpoints
        for listener in list(self.listeners):
            listener.members_changed(self)
