"""The recent problems of connections with other nodes, for the log and for /status."""

from __future__ import annotations

from typing import Any

from attrs import define, field
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

RECENT_SECONDS = 30.0
"""A problem that persists occurs again at each attempt to connect, so older ones are solved."""
PROBLEMS_MAX = 64
"""The number of problems that are kept, because any program that connects can cause more."""
LOG_AGAIN_SECONDS = 600.0
"""The interval at which the same problem with the same address is logged again."""
LOGGED_MAX = 1000
"""The number of different problems that are logged within that interval."""

_TEXTS = {
    "closed": "connection with {where} closed: {reason}",
    "refused": "{where} cannot be reached, still retrying: {reason}",
    "unreachable": "{where} cannot be reached, still retrying: {reason}",
}
"""The log messages by code; those of other codes say which side has refused the other."""


@define
class ConnectionProblems:
    """The last problem of each kind with each address."""

    clock: IReactorTime
    log: Logger
    _found: dict[tuple[str, str], tuple[float, dict[str, Any]]] = field(factory=dict, init=False)
    """The time and the description of each problem, by address and code, oldest first."""
    _logged: dict[tuple[str, str, str], float] = field(factory=dict, init=False)
    """The time when each problem was logged."""

    def report(self, where: str, code: str, reason: str, by: str = "here", node: int = 0) -> None:
        """Record and log a problem; ``by`` is "there" if the other side has refused this node.

        Codes are those of HelloRefused, and "refused" (no process listens at the address),
        "unreachable", "tls" and "closed".  ``node`` is 0 if the other node is unknown.
        """
        self._found.pop((where, code), None)
        if len(self._found) >= PROBLEMS_MAX:
            del self._found[next(iter(self._found))]
        now = self.clock.seconds()
        problem = {"address": where, "node": node or None, "code": code, "by": by, "reason": reason}
        self._found[where, code] = (now, problem)
        # After a problem with TLS is fixed, there is often another one.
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
        """Remove the problems with ``addresses``, because they are connected."""
        self._found = {key: each for key, each in self._found.items() if key[0] not in addresses}
        self._logged = {key: at for key, at in self._logged.items() if key[0] not in addresses}

    def to_json(self) -> list[dict[str, Any]]:
        """Return the recent problems; ``age`` is in seconds."""
        now = self.clock.seconds()
        return [
            {**problem, "age": round(now - at, 3)}
            for at, problem in self._found.values()
            if now - at <= RECENT_SECONDS
        ]
