"""Tracks recent problems with peer connections, for the log and for /status."""

from typing import Any

from attrs import define, field
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

RECENT_SECONDS = 30.0
"""How long a problem is shown after it last occurred.  An unresolved problem recurs at every
connection attempt, so a problem that stays away for this long counts as resolved."""
PROBLEMS_MAX = 64
"""The maximum number of problems kept.  A limit is needed because any program that connects to the
port can cause new problems."""
LOG_AGAIN_SECONDS = 600.0
"""The minimum time before the same problem with the same address is logged again."""
LOGGED_MAX = 1000
"""The maximum number of distinct problems logged within LOG_AGAIN_SECONDS."""

_TEXTS = {
    "closed": "connection with {where} closed: {reason}",
    "refused": "{where} cannot be reached, still retrying: {reason}",
    "unreachable": "{where} cannot be reached, still retrying: {reason}",
}
"""Log message formats by problem code.  Any other code is logged as a refused handshake."""


@define
class ConnectionProblems:
    """The most recent connection problem for each address and problem code."""

    clock: IReactorTime
    log: Logger
    _found: dict[tuple[str, str], tuple[float, dict[str, Any]]] = field(factory=dict, init=False)
    """Maps (address, code) to the problem's time and description, oldest first."""
    _logged: dict[tuple[str, str, str], float] = field(factory=dict, init=False)
    """When each distinct problem was last logged, for rate limiting."""

    def report(self, where: str, code: str, reason: str, by: str = "here", node: int = 0) -> None:
        """Record a problem with the address ``where``, and log it unless it was logged recently.

        ``code`` is a HelloRefused code, or "refused" (nothing listens at the address),
        "unreachable", "tls" or "closed".  ``by`` is "there" if the peer refused this node, and
        otherwise "here".  ``node`` is the peer's ID, or 0 if it is unknown.
        """
        self._found.pop((where, code), None)
        if len(self._found) >= PROBLEMS_MAX:
            del self._found[next(iter(self._found))]
        now = self.clock.seconds()
        problem = {"address": where, "node": node or None, "code": code, "by": by, "reason": reason}
        self._found[where, code] = (now, problem)
        # Log a TLS problem again whenever its reason changes, without waiting for the rate limit.
        # Fixing one TLS problem often reveals another.
        subject = {"tls": reason}.get(code, by)
        if self._is_new(where, code, subject, now):
            text = _TEXTS.get(code, "connection with {where} refused {by}: {reason}")
            self.log.warn(text, where=where, by=by, reason=reason)

    def _is_new(self, address: str, code: str, detail: str, now: float) -> bool:
        if len(self._logged) >= LOGGED_MAX:
            self._logged = {
                key: at for key, at in self._logged.items() if now - at < LOG_AGAIN_SECONDS
            }
        key = (address, code, detail)
        last = self._logged.get(key, -LOG_AGAIN_SECONDS)
        if now - last < LOG_AGAIN_SECONDS or len(self._logged) >= LOGGED_MAX:
            return False
        self._logged[key] = now
        return True

    def solved(self, *addresses: str) -> None:
        """Forget the problems with ``addresses``, after a connection to them has succeeded."""
        self._found = {key: each for key, each in self._found.items() if key[0] not in addresses}
        self._logged = {key: at for key, at in self._logged.items() if key[0] not in addresses}

    def to_json(self) -> list[dict[str, Any]]:
        """Return the recent problems as JSON-serializable dicts, with ``age`` in seconds."""
        now = self.clock.seconds()
        return [
            {**problem, "age": round(now - at, 3)}
            for at, problem in self._found.values()
            if now - at <= RECENT_SECONDS
        ]
