"""Kubernetes with three nodes of etcd, and then of uring, as its store, with mutual TLS.

The programs are in conda-forge's packages kubernetes-server and kubernetes-client.  One API server
has its usual cache.  Another one has none, so that each of its requests reaches the store.
"""

import json
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import islice
from pathlib import Path
from urllib.request import Request, urlopen

from attrs import define

from tests.long.etcd_clients import RUNNING
from tests.long.etcd_clients.control_plane import ApiServer, api_server, controller_manager
from tests.support.etcd import Certificates, Server
from tests.support.waiting import wait_until

CLIENT = "kube-apiserver"
METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
LARGE = "x" * (2**20 - 16)
"""With its key, this is all that a ConfigMap can have."""
UNCACHED = ("--watch-cache=false", "--event-ttl=3s", "--lease-reuse-duration-seconds=1")


def version(item) -> str:
    return item["metadata"]["resourceVersion"]


def names(listed) -> list[str]:
    return [item["metadata"]["name"] for item in listed["items"]]


def expect(found, expected) -> None:
    if found != expected:
        raise AssertionError(f"{found!r:.200} instead of {expected!r:.200}")


@define
class ConfigMaps:
    """Those of one namespace."""

    server: ApiServer
    path: str

    @classmethod
    def of_new_namespace(cls, server: ApiServer, namespace: str, count: int = 0, text: str = ""):
        server.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        maps = cls(server, f"/api/v1/namespaces/{namespace}/configmaps")
        for number in range(count):
            maps.create(f"m{number:03}", text)
        return maps

    def create(self, name: str, text: str = ""):
        body = {"metadata": {"name": name}, "data": {"text": text}}
        return self.server.call("POST", self.path, body)

    def replace(self, name: str, text: str):
        body = {"metadata": {"name": name}, "data": {"text": text}}
        return self.server.call("PUT", f"{self.path}/{name}", body)

    def list(self, **options):
        return self.server.call("GET", self.path, **options)


@define
class Checks:
    """Each public method raises an exception if it fails."""

    stores: list[Server]
    cached: ApiServer
    direct: ApiServer

    def mutual_tls(self) -> None:
        store = self.stores[0]
        context = ssl.create_default_context(cafile=store.tls.authority)
        with suppress(OSError), urlopen(f"{store.url}/version", timeout=5, context=context):
            raise AssertionError("a client without a certificate is served")

    def conflict(self) -> None:
        maps = ConfigMaps.of_new_namespace(self.cached, "conflict")
        first = maps.create("a")
        maps.replace("a", "changed")
        expect(self.direct.status("PUT", f"{maps.path}/a", first), 409)

    def paged_list(self) -> None:
        maps = ConfigMaps.of_new_namespace(self.direct, "pages", 100)
        page = maps.list(limit=30)
        found = names(page)
        while token := page["metadata"].get("continue"):
            expect(page["metadata"]["remainingItemCount"], 100 - len(found))
            maps.create(f"n{len(found)}")
            self.direct.call("DELETE", f"{maps.path}/m{len(found):03}")
            page = maps.list(limit=30, **{"continue": token})
            found += names(page)
        expect(found, [f"m{number:03}" for number in range(100)])

    def exact_revision(self) -> None:
        maps = ConfigMaps.of_new_namespace(self.direct, "exact")
        old = version(maps.create("a", "old"))
        maps.replace("a", "new")
        maps.create("b")
        listed = maps.list(resourceVersion=old, resourceVersionMatch="Exact")
        expect([item["data"]["text"] for item in listed["items"]], ["old"])

    def watch_from_the_past(self) -> None:
        maps = ConfigMaps.of_new_namespace(self.direct, "watch")
        start = version(maps.create("a"))
        maps.replace("a", "changed")
        self.direct.call("DELETE", f"{maps.path}/a")
        for server in (self.direct, self.cached):
            kinds = [kind for kind, _ in islice(server.watch(maps.path, start), 2)]
            expect(kinds, ["MODIFIED", "DELETED"])

    def consistent_reads_from_the_cache(self) -> None:
        """The cache of secrets learns of later revisions only by progress notifications."""
        metric = "apiserver_watch_cache_consistent_read_total"
        labels = {"resource": "secrets", "success": "true", "fallback": "false"}
        before = self.cached.metric(metric, **labels)
        maps = ConfigMaps.of_new_namespace(self.direct, "consistent")
        for number in range(5):
            written = int(version(maps.create(f"m{number}")))
            expect(int(version(self.cached.call("GET", "/api/v1/secrets"))) >= written, True)
        expect(self.cached.metric(metric, **labels) - before >= 5, True)

    def bookmarks(self) -> None:
        start = version(self.cached.call("GET", "/api/v1/secrets"))
        written = version(ConfigMaps.of_new_namespace(self.direct, "bookmarks").create("a"))
        self.cached.call("GET", "/api/v1/secrets")
        events = self.cached.watch("/api/v1/secrets", start, 5, allowWatchBookmarks="true")
        marks = [int(version(item)) for kind, item in events if kind == "BOOKMARK"]
        expect(max(marks, default=0) >= int(written), True)

    def events_expire(self) -> None:
        path = "/api/v1/namespaces/default/events"
        about = {"kind": "Pod", "namespace": "default", "name": "a"}
        self.direct.call("POST", path, {"metadata": {"name": "a"}, "involvedObject": about})
        expect(self.direct.status("GET", f"{path}/a"), 200)
        wait_until(lambda: self.direct.status("GET", f"{path}/a") == 404, "the event is kept", 20)

    def controllers(self) -> None:
        """A deployment gets its pods, and the deletion of its namespace removes everything."""
        maps = ConfigMaps.of_new_namespace(self.cached, "app", 20)
        self.cached.kubectl("-n", "app", "create", "deployment", "a", "--image=a", "--replicas=10")
        pods = "/api/v1/namespaces/app/pods"
        wait_until(lambda: len(names(self.cached.call("GET", pods))) == 10, "pods are missing")
        self.cached.kubectl("delete", "namespace", "app", "--timeout=90s")
        expect((names(self.direct.call("GET", pods)), names(maps.list())), ([], []))

    def continue_after_large_updates(self) -> None:
        maps = ConfigMaps.of_new_namespace(self.direct, "updates", 3)
        token = maps.list(limit=1)["metadata"]["continue"]
        for number in range(40):
            maps.replace("m002", f"{number}{LARGE}")
        time.sleep(1)  # a store that compacts by size has done so now
        rest = maps.list(**{"continue": token})
        expect([item["data"]["text"] for item in rest["items"]], ["", ""])

    def large_lists(self) -> None:
        maps = ConfigMaps.of_new_namespace(self.direct, "large", 72, LARGE)
        expect(len(names(maps.list(accept=METADATA))), 72)
        with ThreadPoolExecutor(5) as pool:
            lists = pool.map(lambda _: maps.list(accept=METADATA, limit=45), range(5))
            expect([len(names(each)) for each in lists], [45] * 5)

    def killed_leader(self) -> None:
        """Writes and watches continue, and no cache must list its objects again."""
        metric = "apiserver_watch_cache_initializations_total"
        maps = ConfigMaps.of_new_namespace(self.cached, "failover")
        start, before = version(maps.create("a")), self.cached.metric(metric)
        expect(before > 20, True)
        (leader,) = (each for each in self.stores if each.is_leader())
        leader.kill()
        try:
            body = {"metadata": {"name": "b"}}
            wait_until(
                lambda: self.cached.status("POST", maps.path, body) in (201, 409), "no writes"
            )
            kind, item = next(self.cached.watch(maps.path, start))
            expect((kind, item["metadata"]["name"]), ("ADDED", "b"))
            time.sleep(10)  # the caches have resumed their watches now
        finally:
            leader.start()
            wait_until(leader.is_healthy, "the former leader does not start")
        expect(self.cached.metric(metric), before)


def compaction(directory: Path, stores: list[Server]) -> None:
    """An API server compacts the store, and then refuses old revisions."""
    with api_server(directory, stores, *UNCACHED, "--etcd-compaction-interval=2s") as server:
        maps = ConfigMaps.of_new_namespace(server, "compaction", 2)
        page = maps.list(limit=1)
        rest = {"continue": page["metadata"]["continue"]}
        maps.create("later")
        wait_until(lambda: server.status("GET", maps.path, **rest) == 410, "nothing is compacted")
        kind, item = next(server.watch(maps.path, str(int(version(page)) - 1)))
        expect((kind, item["code"]), ("ERROR", 410))
        expect(len(names(maps.list())), 3)


def _require_role(node: Server) -> None:
    """Close a cluster of uring to all clients of etcd's API but the API server."""
    headers = {}
    for token in ({"name": "operator"}, {"name": CLIENT, "certificate": True}):
        body = json.dumps({"role": "admin", **token}).encode()
        with urlopen(Request(f"http://{node.address}/tokens", body, headers), timeout=10) as reply:
            headers = headers or {"Authorization": f"Bearer {json.load(reply)['token']}"}


def _passes(kind: str, function, *arguments) -> bool:
    began, problem = time.monotonic(), ""
    try:
        function(*arguments)
    except Exception as error:
        problem = f"FAILED: {error!r:.300}"
    print(f"{kind}: {function.__name__} ({time.monotonic() - began:.1f} s) {problem}", flush=True)
    return not problem


def run(kind: str, directory: Path) -> list[bool]:
    """Return for each check whether it passes."""
    directory.mkdir()
    tls = Certificates.create(directory / "certificates", CLIENT)
    with RUNNING[kind](directory, 3, tls=tls) as stores:
        if kind == "uring":
            _require_role(stores[0])
        with (
            api_server(directory, stores) as cached,
            api_server(directory, stores, *UNCACHED) as direct,
            controller_manager(directory, cached),
        ):
            checks = Checks(stores, cached, direct)
            public = (each for name, each in vars(Checks).items() if not name.startswith("_"))
            passed = [_passes(kind, each, checks) for each in public if callable(each)]
        return [*passed, _passes(kind, compaction, directory, stores)]


def check(directory: Path) -> int:
    """Return the number of checks that uring fails.  etcd before 3.5.13 fails some, too."""
    results = {kind: run(kind, directory / kind) for kind in ("etcd", "uring")}
    for kind, passed in results.items():
        print(f"{kind} passes {sum(passed)} of {len(passed)} checks")
    return results["uring"].count(False)
