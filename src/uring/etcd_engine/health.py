"""Monitors etcd's members: their leader, their alarms, and the size of their databases."""

import re
from contextlib import suppress
from typing import Any

from attrs import asdict, define, field

from uring.core.etcd_protocol import messages as m
from uring.errors import UringError
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.channel import Channel
from uring.etcd_engine.grpc.errors import Refusal
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.http import HttpClient
from uring.utils.runtime.network import NoResponse

NEARLY_FULL = 0.8
"""An etcd database is reported as nearly full once it uses this fraction of its quota."""
METRICS_SECONDS = 60.0
METRICS_TIMEOUT_SECONDS = 2.0
_GAUGE = re.compile(rb"^(etcd_\w+) (-?[0-9]+(?:\.[0-9]+)?(?:e[+-][0-9]{1,2})?)\n", re.MULTILINE)
_QUOTA = "etcd_server_quota_backend_bytes"
_SIZE = "etcd_mvcc_db_total_size_in_bytes"
_IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes"
_HAS_LEADER = "etcd_server_has_leader"
_ALARM = re.compile(r"alarm:\s*(\w+)")
_ALARMS = {each.value: each.name for each in m.AlarmType}
_CRASHES_ON_CANCEL = re.compile(r"3\.5\.[0-4]\b")


@define
class MemberStatus:
    """The last known status of one etcd member.  Numbers that it did not report are 0."""

    endpoint: str
    problem: str | None = None
    """The error of the last status request, or None if it succeeded."""
    version: str | None = None
    is_learner: bool = False
    has_leader: bool | None = None
    alarms: tuple[str, ...] = ()
    database_bytes: int = 0
    used_bytes: int = 0
    """The size that the database would have after defragmentation."""
    quota_bytes: int = 0

    @property
    def is_nearly_full(self) -> bool:
        return 0 < self.quota_bytes * NEARLY_FULL <= self.database_bytes

    @property
    def quota_share(self) -> float:
        return self.database_bytes / self.quota_bytes if self.quota_bytes else 0.0


@define(eq=False)
class Health:
    _channel: Channel
    _runtime: Runtime
    members: dict[str, MemberStatus] = field(init=False)
    leader: int = field(default=0, init=False)
    is_full: bool = field(default=False, init=False)
    """Whether etcd has raised its NOSPACE alarm."""
    _metrics_at: dict[str, float] = field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        self.members = {each: MemberStatus(each) for each in self._channel.endpoints}

    @property
    def crashes_on_cancel(self) -> bool:
        """Whether the member in use may be etcd 3.5.0-3.5.4, which a cancelled read can crash."""
        version = self.members[self._channel.endpoint].version
        return version is None or _CRASHES_ON_CANCEL.match(version) is not None

    async def refresh(self) -> None:
        """Refresh the status of all members concurrently."""
        tasks = [self._runtime.start(self._ask_all(each)) for each in self.members.values()]
        try:
            for task in tasks:
                await task.join()
        finally:
            for task in tasks:
                task.cancel()

    async def refresh_present(self) -> None:
        """Refresh the status, but not the metrics, of the etcd member that is currently in use."""
        await self._ask(self.members[self._channel.endpoint])

    async def refuse_if_full(self) -> None:
        """Raise Refusal if etcd's NOSPACE alarm is still active.  Call this before sending a write.

        Leaving the check to etcd is not enough: older releases overlook puts in nested
        transactions, and a write that etcd refuses for lack of space may still have been applied.
        """
        await self.refresh_present()
        if self.is_full:
            raise Refusal(errors.NO_SPACE)

    async def _ask_all(self, member: MemberStatus) -> None:
        await self._ask(member)
        if member.problem is not None:
            return
        # Also read the member's metrics periodically, because before etcd 3.6 only the metrics show
        # the quota.
        now = self._runtime.seconds()
        is_status_denied = not member.version
        if is_status_denied or now >= self._metrics_at.get(member.endpoint, now):
            self._metrics_at[member.endpoint] = now + METRICS_SECONDS
            with suppress(UringError, NoResponse):
                found = await self._read_metrics(member.endpoint)
                member.quota_bytes = max(0, int(found.get(_QUOTA, member.quota_bytes)))
                if is_status_denied and _SIZE in found:
                    member.database_bytes = int(found[_SIZE])
                    member.used_bytes = int(found.get(_IN_USE, 0))
                    member.has_leader = bool(found.get(_HAS_LEADER, 1))

    async def _read_metrics(self, endpoint: str) -> dict[str, float]:
        """Fetch etcd's unlabelled Prometheus metrics, which it serves on its client port."""
        http = HttpClient(self._runtime, self._channel.dialer)
        once = {"Connection": "close"}
        found = await http.request(endpoint, "GET", "/metrics", once, None, METRICS_TIMEOUT_SECONDS)
        return {name.decode(): float(value) for name, value in _GAUGE.findall(found.body)}

    async def _ask(self, member: MemberStatus) -> None:
        try:
            try:
                self._take(
                    member, await self._channel.call_at(member.endpoint, methods.STATUS, m.Empty())
                )
            # Some etcd releases show the status only to root, so fall back to listing the alarms.
            except Refusal:
                member.version = ""
                request = m.AlarmRequest()
                found = await self._channel.call_at(member.endpoint, methods.LIST_ALARMS, request)
                names = (_ALARMS.get(each.alarm, f"number {each.alarm}") for each in found.alarms)
                member.alarms = tuple(dict.fromkeys(names))
        except (Refusal, UringError) as error:
            member.problem = str(error)
            member.has_leader = None
            if errors.NO_LEADER in member.problem:
                member.has_leader = False
            # Reread the metrics when the member is back, as it may have restarted with a new quota.
            self._metrics_at.pop(member.endpoint, None)
        else:
            member.problem = None
        if member.endpoint == self._channel.endpoint and member.problem is None:
            self.is_full = "NOSPACE" in member.alarms

    def _take(self, member: MemberStatus, status: m.StatusResponse) -> None:
        member.version = status.version
        member.is_learner = status.isLearner
        member.has_leader = bool(status.leader)
        member.alarms = tuple(dict.fromkeys(_ALARM.findall(" ".join(status.errors))))
        member.database_bytes = status.dbSize
        member.used_bytes = status.dbSizeInUse
        member.quota_bytes = max(0, status.dbSizeQuota) or member.quota_bytes
        self.leader = status.leader or self.leader

    # -- reports ---------------------------------------------------------------------------------

    def fullest_member(self) -> MemberStatus:
        """Return the member that is closest to its quota.  One that answers is preferred."""
        return max(
            self.members.values(),
            key=lambda each: (each.problem is None, each.quota_share, each.database_bytes),
        )

    def faults(self, can_serve: bool) -> dict[str, str]:
        """Return a description of each of etcd's faults, by fault code.

        The code "leader" means that etcd is down.  The other codes do not.
        """
        faults = {}
        members = self.members.values()
        answering = [each for each in members if each.problem is None]
        alarms = {alarm for each in answering for alarm in each.alarms}
        if "NOSPACE" in alarms:
            faults["space"] = "etcd has the alarm NOSPACE, and refuses writes"
        elif answering and (most := self.fullest_member()).is_nearly_full:
            share = most.quota_share
            faults["space"] = f"etcd's database at {most.endpoint} has {share:.0%} of its quota"
        if others := sorted(alarms - {"NOSPACE"}):
            faults["alarm"] = f"etcd has the alarm {', '.join(others)}"
        known = {each.has_leader for each in members} - {None}
        if known == {False} and not can_serve:
            faults["leader"] = "etcd has no leader"
        return faults

    def to_json(self) -> list[dict[str, Any]]:
        return [asdict(each) for each in self.members.values()]
