"""The calls that nodes offer only over REST, and their routes."""

import re
from typing import Any

from uring.client.transport.commands import JSON, Command, headers_from, path, query
from uring.client.transport.json_text import encode
from uring.client.transport.requests import Request

ROUTES = {
    "Batch": "POST /kv",
    "Stamp": "GET /stamp",
    "Status": "GET /status",
    "Version": "GET /version",
    "GetChecks": "GET /readyz?verbose",
    "GetCluster": "GET /cluster",
    "GetFindings": "GET /cluster/findings",
    "GetTimeline": "GET /cluster/timeline",
    "GetWarnings": "GET /warnings",
    "ProbeDisk": "POST /disk/probe",
    "GetMember": "GET /node/:id",
    "AddMember": "POST /node/:id",
    "RemoveMember": "DELETE /node/:id",
    "TransferLeader": "POST /leader/:id",
    "RaiseRevision": "POST /revision/raise",
    "GetTokens": "GET /tokens",
    "AddToken": "POST /tokens",
    "RemoveToken": "DELETE /tokens/:id",
    "GetSize": "GET /mring",
    "SetSize": "POST /mring",
    "GetNodes": "GET /mring/node",
    "AddNode": "POST /mring/node",
    "RemoveNode": "DELETE /mring/node/:node",
    "Plan": "POST /mring/plan",
    "Commit": "POST /mring/commit",
    "GetVnode": "GET /mring/vnode/:vnode",
    "GetHandoffs": "GET /mring/handoff",
    "Abandon": "POST /mring/abandon",
    "GetRings": "GET /rings",
    "CreateRing": "POST /rings/:ring",
    "GetRingState": "GET /rings/:ring/state",
    "AbandonWorker": "POST /rings/:ring/abandon",
    "RecoverRing": "POST /rings/:ring/recover",
    "AcceptDirectory": "POST /rings/:ring/accept",
    "DismissDirectory": "POST /rings/:ring/dismiss",
    "LoadVnodes": "POST /rings/:ring/load",
    "RollBackVnode": "POST /rings/:ring/rollback",
    "CancelRollback": "POST /rings/:ring/cancel-rollback",
    "StartEmpty": "POST /rings/:ring/start-empty",
    "DiscardCopies": "POST /rings/:ring/discard",
    "UpgradeRing": "POST /rings/:ring/upgrade",
    "DeleteRing": "POST /rings/:ring/delete",
    "JoinRing": "POST /rings/:ring/worker/join",
    "LeaveRing": "POST /rings/:ring/worker/leave",
    "CommitLoads": "POST /rings/:ring/worker/loaded",
    "BeginVnodes": "POST /rings/:ring/worker/begin",
    "CommitHandoffs": "POST /rings/:ring/worker/commit",
    "UpdateCopies": "POST /rings/:ring/worker/copies",
    "AnnounceProgress": "POST /rings/:ring/worker/announce",
    "ReportMarks": "POST /rings/:ring/worker/report",
    "GetRouters": "GET /routers",
    "GetRouter": "GET /routers/:router",
    "GetRouterOwner": "GET /routers/:router/owner",
    "GetRouterSecret": "POST /routers/:router/secret",
    "ListLocks": "GET /locks",
    "BreakLock": "POST /locks/break",
    "ListLeases": "GET /lease",
    "GetJobs": "GET /jobs",
    "GetSchedules": "GET /schedules",
    "GetTimers": "GET /timers/:name",
    "GetTimer": "GET /timers/:name/show",
    "GetAllPartitions": "GET /partitions",
    "GetPartitions": "GET /partitions/:name",
    "Steer": "POST /partitions/:name/:action",
}
"""The HTTP method and path of each operation.

A ``:name`` segment is filled in from the field of that name.  The remaining fields form the body of
a POST, or the query string for other methods.
"""
_PARAMETER = re.compile(r"/:(\w+)")


class Operation(Command):
    """A call to a route in :data:`ROUTES`.  ``accepts`` is an error status that is not retried."""

    __slots__ = ("is_stale",)

    def __init__(self, name: str, fields: Any, stale: bool = False, accepts: int = 0) -> None:
        super().__init__(name, fields)
        self.is_read = ROUTES[name].startswith("GET")
        self.is_stale = stale
        self.accepts = accepts

    def for_http(self) -> Request:
        method, route = ROUTES[self.name].split()
        if route.startswith("/mring/") and "ring" in self.fields:
            route = route.replace("/mring/", "/rings/:ring/")
        names = _PARAMETER.findall(route)
        target = _PARAMETER.sub(lambda found: path(str(self.fields[found[1]])), route)
        rest = (
            {key: it for key, it in self.fields.items() if key not in names}
            if names
            else self.fields
        )
        headers = headers_from(dict(self.stamp))
        if method != "POST":
            rest = {key: "true" if it is True else it for key, it in rest.items()}
            target += query(self.is_stale, **rest)
            return Request(method, target, None, headers, self.repeatable)
        body = encode(rest) if rest or self.name == "Batch" else None
        headers |= JSON if body else {}
        return Request(method, target + query(self.is_stale), body, headers, self.repeatable)
