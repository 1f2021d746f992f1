"""Writes the problems of rings to a node's log, because a dead worker cannot log its own."""

from collections.abc import Callable, Iterable, Mapping

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.engine.interface import Engine
from uring.core.named_rings.summary import check_rings
from uring.core.recipes.rings.fields import RESERVED_NAME
from uring.errors import UringError

CHECK_SECONDS = 2.0
LINES_MAX = 20
"""The maximum number of problems that one check logs.  The others wait for the next check."""
type _Key = tuple[Kind, str, tuple[str, ...]]


@define(eq=False)
class ProblemLog:
    """Logs each problem that two checks in a row have found, and logs again when it is over."""

    _engine: Engine
    _is_responsible: Callable[[], bool]
    _log: Logger = field(factory=lambda: Logger(namespace="uring.ring"))
    _previous: Mapping[_Key, Finding] = field(factory=dict, init=False)
    _logged: set[_Key] = field(factory=set, init=False)

    def check(self) -> Deferred[None]:
        return Deferred.fromCoroutine(self._check())

    async def _check(self) -> None:
        if not self._is_responsible():
            self._previous = {}
            self._logged.clear()
            return
        try:
            findings = await self._read_findings()
        except UringError as error:
            self._log.debug("the rings could not be checked: {error}", error=error)
        except Exception:  # an exception would stop the timer for good
            self._log.failure("the rings could not be checked")
        else:
            self._log_changes({each.identity: each for each in findings})

    async def _read_findings(self) -> list[Finding]:
        rings = await check_rings(self._engine, stale=True)
        findings = [finding for ring in rings for finding in ring.findings]
        findings += (notice for ring in rings for notice in ring.notices)
        if count := self._engine.measures.unserved_vnodes:
            text = f"{count} vnodes are not served: their process has exited"
            advice = ["uring doctor  # names the workers to start or abandon"]
            findings.append(Finding(Kind.UNSERVED, f"ring {RESERVED_NAME!r}", text, next=advice))
        return findings

    def _log_changes(self, current: Mapping[_Key, Finding]) -> None:
        recovered = _troubled(self._logged) - _troubled(current)
        for subject in sorted(recovered):
            self._log.info("{subject}: the problem is over", subject=subject)
        self._logged.intersection_update(current)
        lasting = [key for key in current if key in self._previous and key not in self._logged]
        for key in lasting[:LINES_MAX]:
            finding = current[key]
            self._logged.add(key)
            log = self._log.info if finding.kind is Kind.NOTICE else self._log.warn
            log(
                "{subject}: {text}; next: {advice}",
                subject=finding.subject,
                text=finding.text,
                advice="; ".join(finding.next[:3]),
            )
        self._previous = current


def _troubled(keys: Iterable[_Key]) -> set[str]:
    return {subject for kind, subject, _ in keys if kind is not Kind.NOTICE}
