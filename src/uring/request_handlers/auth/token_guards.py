"""Authenticates tokens, and keeps the :class:`Guard` that enforces each token's permissions."""

from functools import partial
from typing import Any

from attrs import define, field
from twisted.logger import Logger

from uring.core.auth.tokens import Token
from uring.core.engine.interface import Engine
from uring.errors import TooManyFailures, Unauthorized, Unavailable
from uring.request_handlers.auth.authorization import CANNOT_CHECK, WHO, Guard
from uring.request_handlers.client_limits import Limits

ADDRESSES_MAX = 4096
"""The maximum number of client addresses whose failed authentications are counted.

The address that failed least recently is evicted first.
"""

_log = Logger(namespace="uring.tokens")


@define(eq=False)
class Failures:
    """Counts failed authentication attempts per client address.

    The limit on failures only reduces load and log noise.  It need not stop brute-force attacks,
    because secrets are too long to guess.  Valid tokens therefore keep working from an address that
    is over the limit.
    """

    limits: Limits
    clock: Any
    _counts: dict[str, tuple[int, float]] = field(factory=dict, init=False)
    """Maps each address to (number of failures in the current period, time the period began)."""

    def add(self, address: str) -> Unauthorized | TooManyFailures:
        now = self.clock.seconds()
        limit = self.limits.token_failures
        seconds = self.limits.token_failure_seconds
        count, since = self._counts.pop(address, (0, now))
        if now - since >= seconds:
            count = 0
            since = now
        self._counts[address] = (count + 1, since)
        if len(self._counts) > ADDRESSES_MAX:
            del self._counts[next(iter(self._counts))]
        if count < limit:
            return Unauthorized("the token is wrong or was removed")
        if count == limit:
            _log.warn("many invalid tokens are coming from {address!r}", address=address)
        return TooManyFailures(
            "too many wrong tokens came from this address; wait before you try again",
            max(1, round(since + seconds - now)),
        )


@define(eq=False)
class TokenGuards:
    engine: Engine
    limits: Limits
    clock: Any
    without_tokens: str | None = None
    """See :attr:`Guard.without_tokens`."""
    anonymous: Guard = field(init=False)
    """The guard for clients without a token.  It allows nothing once a token exists."""
    _failures: Failures = field(init=False)
    _by_token: dict[Token, Guard] = field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        self.anonymous = Guard(self.engine, None, self.without_tokens)
        self._failures = Failures(self.limits, self.clock)
        self.engine.access.on_change.append(self._tokens_changed)

    def for_certificate(self, name: str | None) -> Guard:
        """Return the guard for a client that sent no token, given the name in its certificate."""
        token = self.engine.access.find_certificate(name)
        if token is None and name is not None and self.engine.access.required:
            self._require_current()
        return self.anonymous if token is None else self.for_token(token)

    def for_header(self, authorization: str | None, address: str) -> Guard:
        """Return the guard for an Authorization header.

        Raises Unauthorized if it is not a bearer token.  See :meth:`authenticate` for other errors.
        """
        if authorization is None or not self.engine.access.required:
            return self.anonymous
        scheme, _, text = authorization.strip().partition(" ")
        if scheme.lower() != "bearer":
            raise Unauthorized(f"the Authorization header has no bearer token: {WHO}")
        return self.authenticate(text.strip(), address)

    def authenticate(self, text: str, address: str) -> Guard:
        """Return the guard for the token that a client sent as ``text``.

        An unknown token raises Unauthorized, or TooManyFailures once ``address`` has sent too many.
        A lagging node raises Unavailable instead, because the token may be valid but not yet
        replicated.  If the cluster has no tokens at all, the text is ignored.
        """
        access = self.engine.access
        token = access.find(text)
        if token is None:
            self._require_current()
        if not access.required:
            return self.anonymous
        if token is None:
            raise self._failures.add(address)
        return self.for_token(token)

    def _require_current(self) -> None:
        if not self.engine.is_current():
            raise Unavailable(CANNOT_CHECK)

    def for_token(self, token: Token) -> Guard:
        guard = self._by_token.get(token)
        if guard is None:
            guard = self._by_token[token] = Guard(self.engine, token, self.without_tokens)
        return guard

    def _tokens_changed(self) -> None:
        """Close the watches and backups of clients that are no longer authorized.

        This callback runs before watch events are delivered, so a client never sees changes from
        the batch that removed its token.  The streams close immediately, but the clients get the
        error in a later reactor iteration, so that an exception while sending it cannot harm the
        node.
        """
        for guard in (self.anonymous, *self._by_token.values()):
            why = guard.check_token()
            if why is not None:
                guard.end_streams(why, partial(self.clock.callLater, 0))
        # A guard whose token went with all the others may still have streams.  Keep it, so that
        # they end when tokens are required again.
        self._by_token = {
            token: guard for token, guard in self._by_token.items() if guard.check_token() is None
        }
