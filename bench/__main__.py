"""Compare uring with etcd, ZooKeeper, Redis, Valkey, job queues and another checkout.

    bench/run                                          all but "snapshot" and "monitoring"
    bench/run put-1 put-64 put-1024 --baseline DIR     puts, also with the uring of another checkout
    bench/run put-64 --python VENV/bin/python          also with nodes on another interpreter
    bench/run clients                                  all measurements of the Python clients
    bench/run timers                                   all measurements of timers
    bench/run jobs --baseline DIR --no-procrastinate   the short ones among them
    bench/run timers-queue                             queues on single and replicated PostgreSQL
    bench/run tenants                                  those of concurrency keys and rate limits
    bench/run ring                                     a ring's moves, beside Redis and Valkey
    bench/run ring-move ring-join --baseline DIR       some of them, also with another checkout
    bench/run ring-backup --rounds 1 --shared-disk     the age and the cost of a ring's backup
    bench/run ring-backup-steady --together            its large databases, beside Litestream
    bench/run ring-recovery --shared-disk              a lost worker's recovery, beside a restore
    bench/run ring-bucket --shared-disk                a backup in SeaweedFS, with 50 ms of latency
    bench/run ring-bucket-load --shared-disk           loading from it, beside rclone copy
    bench/run routing                                  a router's CPU time, beside uvicorn and nginx
    bench/run routing --baseline DIR                   also beside the router of another checkout
    bench/run routing-growth                           a router with 500 and 5,000 keys or sockets
    bench/run monitoring --rounds 1                    metrics, dashboard and doctor with 5,000 sets
    bench/run capacity --help                          large stores, with options of their own

The clusters run at the same time.  In each round, every workload is measured with one cluster after
the other.  The tables are written to the standard output.

In ring-backup-200mb and ring-backup-2gb, 20 random rows are updated per second.  With "-append",
rows are added instead, and with "-indexed", rows with two indexes on random values.  With "-slow",
there is one write per second.  These cases also measure Litestream 0.5 (conda-forge: litestream) if
it is on the PATH.
"""

import argparse
import os
import platform
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path
from typing import Any
from unittest import SkipTest

from bench.clients.workloads import CLIENT_WORKLOADS, OWN_CLIENTS, PEERS, Client, warm_up
from bench.cluster import ClusterFailed
from bench.etcd import Etcd, program
from bench.fleet import FLEET_WORKLOADS
from bench.go_workloads import GO_WORKLOADS, has_go
from bench.interpreters import describe_python
from bench.report import Results, number, report
from bench.ring import litestream, redis_cluster
from bench.ring.program import SERVICES
from bench.ring.steady_backups import STEADY_CASES, Subject, measure_steady
from bench.ring.valkey_cluster import Valkey
from bench.ring.workers import Library
from bench.ring.workloads import BACKUP_WORKLOADS, MOVED_VNODES, RING_WORKLOADS, measure_ring
from bench.routing.growth import GROWTH_WORKLOADS, larger_size
from bench.routing.servers import find_nginx
from bench.routing.workloads import ROUTING_WORKLOADS, measure_routing
from bench.timers.monitoring import MONITORING_WORKLOADS
from bench.timers.queues import (
    QUEUE_PEERS,
    QUEUE_WORKLOADS,
    REPLICATED,
    Queue,
    on_postgres,
    replicated_postgres,
    store_and_run,
)
from bench.timers.scenarios import SCENARIOS
from bench.timers.stores import Store, UringStore
from bench.timers.tenants import TENANT_WORKLOADS
from bench.timers.workloads import TIMER_WORKLOADS, prepare
from bench.uring import Uring
from bench.workloads import LARGE, WORKLOADS, Figures, Settings, fill, number_of_keys
from bench.zookeeper import ZooKeeper, class_path
from contrib import disks, sandbox
from tests.support.postgres import find_programs, running_postgres
from tests.support.programs import find
from uring.utils.system import open_files

System = Uring | Etcd | ZooKeeper
NODE_WORKLOADS = WORKLOADS | GO_WORKLOADS | FLEET_WORKLOADS
ALL_SCENARIOS = SCENARIOS | TENANT_WORKLOADS | MONITORING_WORKLOADS
NAMES = (
    *NODE_WORKLOADS,
    *CLIENT_WORKLOADS,
    *TIMER_WORKLOADS,
    *QUEUE_WORKLOADS,
    *ALL_SCENARIOS,
    *RING_WORKLOADS,
    *STEADY_CASES,
    *ROUTING_WORKLOADS,
    *GROWTH_WORKLOADS,
)
GROUPS = (
    "clients",
    "timers",
    "jobs",
    "tenants",
    "ring",
    "ring-backup",
    "ring-backup-steady",
    "routing",
    "routing-growth",
)
BUCKET_PROGRAMS = {"ring-bucket": ("weed",), "ring-bucket-load": ("weed", "rclone")}


def note(text: str) -> None:
    """Show the progress."""
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    found = argparse.ArgumentParser(
        prog="bench/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    found.add_argument("workload", nargs="*", help=f"any of {', '.join((*GROUPS, *NAMES))}")
    found.add_argument("--baseline", type=Path, help="another checkout of uring")
    found.add_argument(
        "--baseline-only",
        action="append",
        choices=(*RING_WORKLOADS, *STEADY_CASES),
        metavar="WORKLOAD",
        help="a ring's workload in which the baseline is measured, may be repeated [all]",
    )
    found.add_argument(
        "--python",
        help="another interpreter with uring's dependencies, for one more cluster in the nodes' "
        "workloads, such as put-64",
    )
    found.add_argument(
        "--together",
        action="store_true",
        help="measure the backup and Litestream at the same time, which halves the duration, but "
        "lets each affect the other's response times",
    )
    found.add_argument("--no-litestream", action="store_true", help="leave out Litestream")
    found.add_argument("--no-etcd", action="store_true", help="leave out etcd and aetcd")
    found.add_argument("--no-zookeeper", action="store_true", help="leave out ZooKeeper and kazoo")
    found.add_argument("--no-apscheduler", action="store_true", help="leave out APScheduler")
    found.add_argument("--no-procrastinate", action="store_true", help="leave out procrastinate")
    found.add_argument("--no-redis", action="store_true", help="leave out Redis Cluster")
    found.add_argument("--no-valkey", action="store_true", help="leave out Valkey")
    found.add_argument("--valkey", default="valkey-server", help="its program [valkey-server]")
    found.add_argument("--etcd", default=program(), help="the program [ETCD, or from the PATH]")
    found.add_argument(
        "--client",
        action="append",
        choices=OWN_CLIENTS,
        help="a class of uring's client, may be repeated [all]",
    )
    found.add_argument("--follower", action="store_true", help="Python clients use a follower")
    found.add_argument("--rounds", type=int, default=3, help="[3]")
    found.add_argument("--seconds", type=float, default=4.0, help="duration of a load [4]")
    found.add_argument("--keys", type=int, default=100_000, help="written in advance [100000]")
    found.add_argument("--state-mb", type=int, default=1000, help='state of "snapshot" [1000]')
    found.add_argument("--directory", type=Path, default=Path(), help="for the data [.]")
    found.add_argument("--shared-disk", action="store_true", help="one file system for all nodes")
    return found


def parse_options() -> argparse.Namespace:
    """Return the options, with the workloads in ``of_nodes``, ``of_clients`` and ``of_timers``."""
    options = parser().parse_args()
    with_go = {*GO_WORKLOADS, *FLEET_WORKLOADS}
    if options.no_etcd:
        with_go = {name for name in with_go if not name.startswith("fleet-own")}
    left_out = {"snapshot", "monitoring", *(() if has_go() else with_go)}
    if options.baseline:  # which may have no timers
        left_out.update(TIMER_WORKLOADS, QUEUE_WORKLOADS, ALL_SCENARIOS)
    names = options.workload or [name for name in NAMES if name not in left_out]
    if not has_go() and with_go & set(names):
        parser().error("etcd's client is missing (Debian: golang-go golang-etcd-server-dev)")
    if unknown := set(names) - {*NAMES, *GROUPS}:
        parser().error(f"unknown: {', '.join(unknown)}. There are {', '.join(NAMES)}.")
    if "snapshot" in names and options.rounds > 1:
        parser().error("snapshot leaves a fourth node in the cluster, so it needs --rounds 1")
    if "monitoring" in names and (len(names) > 1 or options.rounds > 1):
        parser().error("monitoring leaves its sets in the cluster, so run it alone with --rounds 1")
    options.of_nodes = [name for name in names if name in NODE_WORKLOADS]
    options.of_clients = [name for name in CLIENT_WORKLOADS if {name, "clients"} & set(names)]
    options.of_timers = [name for name in TIMER_WORKLOADS if {name, "timers"} & set(names)]
    options.of_queues = [name for name in QUEUE_WORKLOADS if {name, "timers", "jobs"} & set(names)]
    options.of_scenarios = [name for name in SCENARIOS if {name, "timers", "jobs"} & set(names)]
    options.of_scenarios += [
        name for name in TENANT_WORKLOADS if {name, "timers", "tenants"} & set(names)
    ]
    options.of_scenarios += [name for name in MONITORING_WORKLOADS if name in names]
    if "ring-backup" in names:
        names = [*names, *BACKUP_WORKLOADS]
    options.of_rings = [name for name in RING_WORKLOADS if {name, "ring"} & set(names)]
    options.of_rings = [name for name in options.of_rings if can_run(name, options.workload)]
    steady = {"ring", "ring-backup", "ring-backup-steady"}
    options.of_steady = [name for name in STEADY_CASES if {name, *steady} & set(names)]
    options.no_litestream = options.no_litestream or not options.of_steady or not has_litestream()
    if options.python and not options.of_nodes:
        parser().error("--python needs one of the nodes' workloads, such as put-64")
    if options.python and not shutil.which(options.python):
        parser().error(f"--python: {options.python} is not a program")
    options.of_routing = [name for name in ROUTING_WORKLOADS if {name, "routing"} & set(names)]
    options.of_growth = [name for name in GROWTH_WORKLOADS if {name, "routing-growth"} & set(names)]
    options.no_redis |= "ring-move" not in options.of_rings
    options.no_valkey |= "ring-move" not in options.of_rings
    options.queue_peers = ("pgqueuer",) if options.no_procrastinate else QUEUE_PEERS
    options.uses_go = bool(with_go & set(names))
    options.no_etcd |= not (options.of_nodes or options.of_clients)
    options.no_zookeeper |= not options.of_clients
    options.no_apscheduler |= not options.of_timers
    check_installed(options)
    if options.of_routing:
        check_web_servers()
    if options.of_growth:
        prepare_growth(options)
    return options


def can_run(workload: str, named: Sequence[str]) -> bool:
    """Return False if a bucket's workload lacks a program.  If it was asked for by name, exit."""
    try:
        for name in BUCKET_PROGRAMS.get(workload, ()):
            find(name)
    except SkipTest as problem:
        text = f"{workload} cannot run (conda-forge: seaweedfs, rclone): {problem}"
        if workload in named:
            parser().error(text)
        print(text, file=sys.stderr)
        return False
    return True


def has_litestream() -> bool:
    try:
        find(litestream.NAME)
    except SkipTest as problem:
        if not sandbox.is_inside():  # the outer process has reported it
            note(f"Litestream is left out (conda-forge: litestream): {problem}")
        return False
    return True


def find_valkey(name: str) -> str:
    """Return the program's absolute path, or exit with an explanation."""
    path = shutil.which(name)
    if path is None or not find_spec("redis"):
        parser().error(
            "ring-move needs the extra bench, and Valkey 9 (conda-forge: valkey-server) on the "
            "PATH or in --valkey; or use --no-valkey"
        )
    found = redis_cluster.version(path)
    if int(found.partition(".")[0]) < 9:
        parser().error(f"Valkey {found} has no atomic slot migration; use 9 or --no-valkey")
    return os.path.abspath(path)


def check_web_servers() -> None:
    if not (find_nginx() and find_spec("uvicorn")):
        parser().error("routing needs uvicorn (the extra bench), and Debian's package nginx")
    if not find_spec("httptools"):
        print("without httptools, uvicorn's slow parser hides a router's cost", file=sys.stderr)


def prepare_growth(options: argparse.Namespace) -> None:
    """Raise the limit of open files, which the workers inherit, or exit with an explanation."""
    if not (find_spec("uvicorn") and find_spec("django")):
        parser().error("routing-growth needs uvicorn and Django (the extra bench)")
    open_files.raise_limit()
    # An entry has two for each socket, and ends idle keys unless a third of its limit is free.
    needed = 3 * larger_size(options.keys) + 1000
    if open_files.present_limit() < needed:
        parser().error(f"routing-growth needs {needed} open files (ulimit -Hn); or lower --keys")


def check_installed(options: argparse.Namespace) -> None:
    """Exit with an explanation if a system or a library is missing."""
    if not options.no_apscheduler and not find_spec("apscheduler"):
        parser().error("APScheduler is not installed (the extra bench); or use --no-apscheduler")
    if not options.no_apscheduler and find_programs() is None:
        parser().error("PostgreSQL is not installed (Debian: postgresql); or use --no-apscheduler")
    if options.of_queues and not (find_programs() and all(map(find_spec, options.queue_peers))):
        parser().error("timers-queue needs the extra bench, and Debian's package postgresql")
    if "timers-outbox" in options.of_scenarios and not (find_programs() and find_spec("psycopg")):
        parser().error("timers-outbox needs the extra bench, and Debian's package postgresql")
    if not options.no_redis and not shutil.which(redis_cluster.SERVER):
        parser().error("Redis is not installed (Debian: redis-server); or use --no-redis")
    if not options.no_valkey:
        options.valkey = find_valkey(options.valkey)
    if "ring-lookup" in options.of_rings and not find_spec("uhashring"):
        parser().error("ring-lookup needs uhashring (the extra bench)")
    if not options.no_etcd and options.etcd is None:
        parser().error("etcd is not installed (Debian: apt install etcd-server); or use --no-etcd")
    if not options.no_zookeeper and class_path() is None:
        parser().error(
            "ZooKeeper is not installed (Debian: apt install zookeeper); or use --no-zookeeper"
        )
    for library, system in PEERS.items():
        if options.of_clients and not getattr(options, f"no_{system}") and not find_spec(library):
            parser().error(f"{library} is not installed (the extra bench); or use --no-{system}")


def clusters(options: argparse.Namespace, disk: type[disks.Folder]) -> list[System]:
    """Return the clusters, which are not started yet."""
    place = options.directory.absolute()
    found: list[System] = [Uring(place / "uring", disk)]
    if options.baseline:
        found.append(Uring(place / "baseline", disk, options.baseline.absolute()))
    if options.python:
        other = Uring(place / "other-python", disk)
        other.name = "other Python"
        other.python = os.path.abspath(shutil.which(options.python))  # a venv's link must stay
        found.append(other)
    for cluster in found:
        if isinstance(cluster, Uring):
            cluster.serves_etcd = options.uses_go
    if not options.no_etcd:
        found.append(Etcd(place / "etcd", disk, options.etcd))
    if not options.no_zookeeper:
        found.append(ZooKeeper(place / "zookeeper", disk))
    return found


def in_rounds(
    rounds: int,
    workloads: Sequence[str],
    subjects: Sequence[Any],
    measure: Callable[[str, Sequence[Any], int], Iterable[Figures]],
    results: Results,
) -> None:
    """Measure each workload with each cluster or client, and add the figures to ``results``."""
    results.update({subject.name: {} for subject in subjects})
    for seed in range(rounds):
        first = seed % len(subjects)  # each is the first one in some rounds
        ordered = (*subjects[first:], *subjects[:first])
        for workload in workloads:
            for subject, figures in zip(ordered, measure(workload, ordered, seed), strict=True):
                record(results, subject.name, workload, seed, figures)


def record(results: Results, subject: str, workload: str, seed: int, figures: Figures) -> None:
    results.setdefault(subject, {}).setdefault(workload, []).append(figures)
    if shown := ", ".join(f"{name} {number(value)}" for name, value in figures.items()):
        note(f"round {seed + 1}, {workload}, {subject}: {shown}")


def measure_nodes(systems: list[System], options: argparse.Namespace, results: Results) -> None:
    systems = [cluster for cluster in systems if not isinstance(cluster, ZooKeeper)]
    for cluster in systems:
        fill(cluster, options.keys)
        if any("4k" in each for each in options.of_nodes):
            fill(cluster, number_of_keys(options.keys, LARGE), LARGE)
        note(f"{cluster.name} {cluster.version()} has {options.keys:,} keys")

    def measure(workload: str, ordered: Sequence[System], seed: int) -> Iterable[Figures]:
        settings = Settings(options.keys, options.seconds, options.state_mb, seed)
        return (NODE_WORKLOADS[workload](cluster, settings) for cluster in ordered)

    in_rounds(options.rounds, options.of_nodes, systems, measure, results)


def measure_clients(systems: list[System], options: argparse.Namespace, results: Results) -> None:
    peers = {system: [library] for library, system in PEERS.items()}
    clients = [
        Client(library, cluster, options.follower)
        for cluster in systems
        for library in peers.get(cluster.name, options.client or OWN_CLIENTS)
    ]
    for client in clients:
        warm_up(client, options.seconds)

    def measure(workload: str, ordered: Sequence[Client], seed: int) -> Iterable[Figures]:
        return CLIENT_WORKLOADS[workload](ordered, options.seconds)

    in_rounds(options.rounds, options.of_clients, clients, measure, results)


def start_apscheduler(stack: ExitStack) -> Store:
    from bench.timers.apscheduler_store import ApschedulerStore

    server = stack.enter_context(running_postgres("fsync=on"))
    store = stack.enter_context(closing(ApschedulerStore(server)))
    note(f"{store.name} {store.version()}")
    return store


def measure_timers(systems: list[System], options: argparse.Namespace, results: Results) -> None:
    settings = Settings(options.keys, options.seconds, options.state_mb)

    def measure(workload: str, ordered: Sequence[Store], seed: int) -> Iterable[Figures]:
        return (TIMER_WORKLOADS[workload](store, settings) for store in ordered)

    with ExitStack() as stack:
        own = [cluster for cluster in systems if isinstance(cluster, Uring)]
        stores: list[Store] = [stack.enter_context(closing(UringStore(each))) for each in own]
        if not options.no_apscheduler:
            stores.append(start_apscheduler(stack))
        for store in stores:
            prepare(store, options.keys)
            note(f"{store.name} has {options.keys:,} timers")
        for cluster in own:
            cluster.settle()
        in_rounds(options.rounds, options.of_timers, stores, measure, results)


def measure_queues(
    own: list[Uring], options: argparse.Namespace, disk: type[disks.Folder], results: Results
) -> None:
    one = Uring(options.directory.absolute() / "one-node", disk, nodes=1)
    one.directory.mkdir()
    with ExitStack() as stack:
        stack.callback(one.stop)
        one.start()
        queues = [
            Queue(it.name, "uring", ",".join(it.endpoints), it.cpu_seconds, it.environment())
            for it in (*own, one)
        ]
        single = stack.enter_context(running_postgres("fsync=on"))
        replicated = stack.enter_context(replicated_postgres())
        for peer in options.queue_peers:
            note(f"{peer} {version(peer)} with PostgreSQL {single.psql('SHOW server_version')}")
        queues += [on_postgres(REPLICATED + peer, peer, replicated) for peer in options.queue_peers]
        queues += [on_postgres(peer, peer, [single]) for peer in options.queue_peers]

        def measure(workload: str, ordered: Sequence[Queue], seed: int) -> Iterable[Figures]:
            concurrency = QUEUE_WORKLOADS[workload]
            for queue in ordered:
                # The higher concurrency compares only the checkouts.
                is_measured = workload == "timers-queue" or queue in queues[: len(own)]
                yield store_and_run(queue, options.keys, concurrency) if is_measured else {}

        in_rounds(options.rounds, options.of_queues, queues, measure, results)


def measure_scenarios(own: list[Uring], options: argparse.Namespace, results: Results) -> None:
    settings = Settings(options.keys, options.seconds, options.state_mb)

    def measure(workload: str, ordered: Sequence[UringStore], seed: int) -> Iterable[Figures]:
        for store in ordered:
            # A baseline may have no concurrency keys.
            is_measured = workload in SCENARIOS or store is stores[0]
            yield ALL_SCENARIOS[workload](store, settings) if is_measured else {}

    with ExitStack() as stack:
        stores = [stack.enter_context(closing(UringStore(each))) for each in own]
        in_rounds(options.rounds, options.of_scenarios, stores, measure, results)


def measure_rings(own: list[Uring], options: argparse.Namespace, results: Results) -> None:
    kinds = [kind for kind in options.client or () if kind in SERVICES] or SERVICES
    subjects: list[Any] = [Library(kind, cluster) for cluster in own for kind in kinds]
    if not options.no_redis:
        subjects.append(redis_cluster.Redis(MOVED_VNODES, options.directory))
    if not options.no_valkey:
        subjects.append(Valkey(options.valkey, MOVED_VNODES, options.directory))

    def measure(workload: str, ordered: Sequence[Any], seed: int) -> Iterable[Figures]:
        for subject in ordered:
            is_skipped = subject.name.startswith("baseline") and not has_baseline(workload, options)
            yield {} if is_skipped else measure_ring(workload, subject, options.keys)

    in_rounds(options.rounds, options.of_rings, subjects, measure, results)


def has_baseline(workload: str, options: argparse.Namespace) -> bool:
    return not options.baseline_only or workload in options.baseline_only


def measure_backups(own: list[Uring], options: argparse.Namespace, results: Results) -> None:
    library, *baselines = (Library("asyncio", cluster) for cluster in own)
    subjects = [Subject(library.cluster.name, library, options.of_steady)]
    if not options.no_litestream:
        subjects.append(Subject(litestream.NAME, library, options.of_steady))
    groups = [subjects] if options.together else [[each] for each in subjects]
    cases = [name for name in options.of_steady if has_baseline(name, options)]
    groups += [[Subject(each.cluster.name, each, cases)] for each in baselines]
    for seed in range(options.rounds):
        for group in groups:
            for subject, case, figures in measure_steady(group, options.keys):
                record(results, subject.name, case, seed, figures)


def measure_routers(own: Sequence[Uring], options: argparse.Namespace, results: Results) -> None:
    cluster, *baseline = own

    def measure(workload: str, ordered: Sequence[Uring], seed: int) -> Iterable[Figures]:
        if workload in GROWTH_WORKLOADS:
            return [GROWTH_WORKLOADS[workload](cluster, larger_size(options.keys))]
        return [measure_routing(workload, cluster, options.seconds, *baseline)]

    in_rounds(options.rounds, options.of_routing + options.of_growth, [cluster], measure, results)


def report_queues(results: Results) -> str:
    """Return the tables that compare three nodes with all others, and one node with one server."""
    if not results:
        return ""
    peers = {name: rounds for name, rounds in results.items() if name in QUEUE_PEERS}
    three = {name: rounds for name, rounds in results.items() if name != "one node"}
    return "\n".join([report(three), report({"one node": results["one node"]} | peers)])


def report_rings(results: Results) -> str:
    """Return the tables that compare each client with the peers, and with its baseline."""
    peers = (redis_cluster.Redis.name, Valkey.name)
    own = {name: rounds for name, rounds in results.items() if not name.startswith("baseline")}
    pairs = [
        {name: results[name] for name in (kind, f"baseline {kind}")}
        for kind in SERVICES
        if f"baseline {kind}" in results
    ]
    return "\n".join([report(own, peers), *map(report, pairs)])


def describe_versions(systems: list[System], options: argparse.Namespace) -> str:
    versions = [f"{cluster.name} {cluster.version()}" for cluster in systems]
    if not options.no_redis:
        versions.append(f"Redis {redis_cluster.version(redis_cluster.SERVER)}")
    if not options.no_valkey:
        versions.append(f"Valkey {redis_cluster.version(options.valkey)}")
    if not options.no_litestream:
        versions.append(f"Litestream {litestream.version()}")
    if options.of_routing or options.of_growth:
        versions.append(f"uvicorn {version('uvicorn')}")
    return ", ".join(versions)


def describe_pythons(options: argparse.Namespace) -> str:
    other = f"; other Python: {describe_python(options.python)}" if options.python else ""
    return describe_python(sys.executable) + other


def run(options: argparse.Namespace, disk: type[disks.Folder]) -> None:
    """Measure, and print what was measured, also after an error or Ctrl-C."""
    systems = clusters(options, disk)
    of_nodes: Results = {}
    of_clients: Results = {}
    of_timers: Results = {}
    of_queues: Results = {}
    of_scenarios: Results = {}
    of_rings: Results = {}
    of_routing: Results = {}
    of_steady: Results = {}
    usual = [each for each in systems if not (isinstance(each, Uring) and each.python)]
    own = [cluster for cluster in usual if isinstance(cluster, Uring)]
    try:
        for cluster in systems:
            cluster.directory.mkdir()
            cluster.start()
        if options.of_clients:  # first, while the clusters are empty
            measure_clients(usual, options, of_clients)
        if options.of_queues:
            measure_queues(own, options, disk, of_queues)
        if options.of_scenarios:
            measure_scenarios(own, options, of_scenarios)
        if options.of_rings:
            measure_rings(own, options, of_rings)
        if options.of_steady:
            measure_backups(own, options, of_steady)
        if options.of_routing or options.of_growth:
            measure_routers(own, options, of_routing)
        if options.of_nodes:
            measure_nodes(systems, options, of_nodes)
        if options.of_timers:
            measure_timers(usual, options, of_timers)
    except ClusterFailed as problem:
        sys.exit(f"bench: {problem}")
    finally:
        for cluster in systems:
            cluster.stop()
        versions = describe_versions(systems, options)
        where = "one file system for each node" if disk is disks.Ext4 else "a shared file system"
        keys = f"; {options.keys:,} keys" if options.of_nodes or options.of_timers else ""
        print(
            f"{versions}; {where}{keys}; {options.rounds} rounds of "
            f"{options.seconds:g} s; {os.cpu_count()} processors, {platform.system()} "
            f"{platform.release()}, {describe_pythons(options)}\n"
        )
        print(report(of_nodes), report(of_clients, PEERS), report(of_timers), sep="\n")
        print(report_queues(of_queues), report(of_scenarios), sep="\n")
        print(report_rings(of_rings), report(of_steady), report(of_routing), sep="\n")


def main() -> None:
    """Start the measurement in its own namespaces, in which file systems can be mounted."""
    options = parse_options()
    if sandbox.is_inside():
        sandbox.run("ip", "link", "set", "lo", "up")
        has_disks = not options.shared_disk and disks.best(options.directory) is disks.Ext4
        run(options, disks.Ext4 if has_disks else disks.Folder)
        return
    with tempfile.TemporaryDirectory(prefix="bench-", dir=options.directory) as place:
        if lacking := sandbox.lacking():
            note(f"all nodes share a file system: {lacking}")
            options.directory = Path(place)
            run(options, disks.Folder)
        else:
            sys.exit(abs(sandbox.run_inside("bench", [*sys.argv[1:], "--directory", place])))


if __name__ == "__main__":
    main()
