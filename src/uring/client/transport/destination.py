"""Where a client without endpoints sends its calls.  That can change while the client runs."""

from typing import NamedTuple, Protocol

from uring.client.transport.token_source import TokenSource


class Destination(NamedTuple):
    endpoints: tuple[str, ...]
    ca: str | None
    token: TokenSource
    data: str | None = None
    """The folder of a cluster that ``uring up`` runs, which identifies it on any port."""
    obstacle: str | None = None
    """Why the endpoints must not be used at the moment."""


class Locator(Protocol):
    """Chooses the destination for all of a client's transports."""

    destination: Destination

    def look_again(self) -> Destination:
        """Update and return :attr:`destination`."""

    def is_own(self, endpoint: str) -> bool:
        """Return whether a new cluster at ``endpoint`` would be a replacement of the chosen one."""

    def settle(self, reached: Destination) -> bool:
        """Stay with the first cluster that has answered, and return whether it is ``reached``."""
