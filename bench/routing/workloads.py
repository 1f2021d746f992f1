"""The CPU time of all serving processes for one request, on each path that it can take."""

from collections import Counter
from functools import partial
from itertools import count

from bench.cluster import cpu_seconds_of
from bench.routing.load import Conversation, echo, get, run_load
from bench.routing.servers import Server, Servers
from bench.uring import Uring
from bench.workloads import Figures

ROUTING_WORKLOADS: dict[str, tuple[str, Conversation]] = {
    "routing-http": ("bare", get),
    "routing-fastapi": ("fastapi", get),
    "routing-websocket": ("bare", echo),
}
TURNS = 4
"""The paths take turns, so that a change in the machine's speed affects all alike."""
_MODULE = "bench.routing.application"


def _path_owned_by(owner: Server) -> str:
    paths = (f"/keys/{number}" for number in count())
    return next(path for path in paths if owner.header(path, "x-process") == str(owner.pid))


def _cluster_requests(cluster: Uring) -> float:
    return sum(cluster.metric(it, "uring_websocket_messages_total") for it in cluster.processes)


def _baseline_routes(servers: Servers, framework: str, path: str) -> dict[str, list[Server]]:
    start = partial(servers.uvicorn, "--factory", f"{_MODULE}:routed", FRAMEWORK=framework)
    owner = start()
    owner.header(path, "x-process")  # claims the key, while there is no other worker
    entry = start()
    entry.header(path, "x-process")
    return {"baseline_own": [owner], "baseline_forwarded": [entry, owner]}


def measure_routing(
    workload: str, cluster: Uring, seconds: float, baseline: Uring | None = None
) -> Figures:
    framework, conversation = ROUTING_WORKLOADS[workload]
    with Servers(cluster) as servers:
        alone, owner, entry, sessions = (
            servers.uvicorn("--factory", f"{_MODULE}:{factory}", FRAMEWORK=framework)
            for factory in ("alone", "routed", "routed", "with_sessions")
        )
        proxy = servers.nginx(alone)
        path = _path_owned_by(owner)
        entry.header(path, "x-process")
        cookie = sessions.header(path, "set-cookie").partition(";")[0]
        routes = {
            "alone": [alone],
            "own": [owner],
            "session": [sessions],
            "nginx": [proxy, alone],
            "forwarded": [entry, owner],
        }
        if baseline is not None:
            routes |= _baseline_routes(servers.enter_context(Servers(baseline)), framework, path)
        cpu_seconds: Counter[str] = Counter()
        replies: Counter[str] = Counter()
        requests_before = _cluster_requests(cluster)
        for _ in range(TURNS):
            for name, route in routes.items():
                cpu_seconds[name] -= sum(cpu_seconds_of(each.pid) for each in route)
                replies[name] += run_load(
                    conversation, route[0].port, path, seconds / TURNS, cookie
                )
                cpu_seconds[name] += sum(cpu_seconds_of(each.pid) for each in route)
        requests = _cluster_requests(cluster) - requests_before
    # The CPU time has a resolution of 10 ms, so a very short run can measure none.
    cost = {name: max(cpu_seconds[name], 0.01) / replies[name] for name in routes}
    routed = replies["own"] + replies["session"] + replies["forwarded"]
    changes = {
        f"{name}_change": cost[name] / cost.pop(f"baseline_{name}")
        for name in ("own", "forwarded")
        if baseline is not None
    }
    return {f"{name}_us": value * 1e6 for name, value in cost.items()} | {
        **changes,
        "own_growth": cost["own"] / cost["alone"],
        "session_growth": cost["session"] / cost["alone"],
        "forwarded_growth": cost["forwarded"] / cost["nginx"],
        "cluster_requests": 1000 * requests / routed,
    }
