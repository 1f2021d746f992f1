"""Measure a large store, with etcd's client for Go.

    bench/run capacity                                     4 GB of 2 kB values, beside etcd
    bench/run capacity --baseline DIR                      also beside another checkout
    bench/run capacity --gb 15 --no-etcd                   about an hour
    bench/run capacity --gb 2 --value-bytes 100            20 million small values
    sudo bench/run capacity --three-nodes --baseline DIR   an upgrade, an outage, and 1 GB of memory

The systems run in turn, each on one node.  The disk needs room for three times the data, and for
etcd six times.  The machine should be idle.
"""

import argparse
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from bench.capacity import one_node, three_nodes
from bench.capacity.loads import SOURCE, Loads
from bench.capacity.nodes import EtcdNode, Node, UringNode
from bench.cluster import ClusterFailed
from bench.etcd import program, version_of
from bench.go_workloads import compile_go, has_go
from bench.report import number
from contrib import ROOT

Results = dict[str, dict[str, float]]
"""The figures by row and system."""


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/run capacity",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--gb", type=float, default=4.0, help="size of all values [4]")
    parser.add_argument("--value-bytes", type=int, default=2000, help="at least 8 [2000]")
    parser.add_argument("--seconds", type=float, default=20.0, help="duration of a load [20]")
    parser.add_argument("--baseline", type=Path, help="another checkout of uring")
    parser.add_argument("--etcd", default=program(), help="the program etcd, with its tools")
    parser.add_argument("--no-etcd", action="store_true", help="leave out etcd")
    parser.add_argument("--three-nodes", action="store_true", help="disturb a cluster of uring")
    parser.add_argument(
        "--backup",
        type=Path,
        help="keep uring's backup in this file; with --three-nodes, restore it instead of filling",
    )
    parser.add_argument("--directory", type=Path, default=Path(), help="for the data [.]")
    options = parser.parse_args()
    if not has_go():
        parser.error("etcd's client is missing (Debian: golang-go golang-etcd-server-dev)")
    if not (options.etcd or options.no_etcd or options.three_nodes):
        parser.error("etcd is missing; name it with --etcd, or add --no-etcd")
    return options


def record(results: Results, system: str, rows: one_node.Rows) -> None:
    for name, value in rows:
        results.setdefault(name, {})[system] = value
        progress = f"{time.strftime('%H:%M:%S')} {system}: {name}: {number(value)}"
        print(progress, file=sys.stderr, flush=True)


def measure(options: argparse.Namespace, directory: Path, results: Results) -> None:
    keys = round(options.gb * 1e9 / options.value_bytes)
    loads = Loads(compile_go(SOURCE, directory), keys, options.value_bytes, options.seconds)
    baseline = options.baseline and options.baseline.resolve()
    if options.three_nodes:
        record(results, "uring", three_nodes.measure(directory, loads, options.backup, baseline))
        return
    systems: list[tuple[str, type[Node], Path]] = [("uring", UringNode, ROOT)]
    if not options.no_etcd:
        systems.append((f"etcd {version_of(options.etcd)}", EtcdNode, Path(options.etcd).resolve()))
    if baseline:
        systems.append(("baseline", UringNode, baseline))
    for name, kind, path in systems:
        with tempfile.TemporaryDirectory(dir=directory) as place:
            backup = (options.backup if name == "uring" else None) or Path(place, "backup")
            record(results, name, one_node.measure(partial(kind, path, Path(place)), loads, backup))


def table(results: Results) -> str:
    systems = list(next(iter(results.values()), ()))
    rows = [["", *systems], ["---"] * (len(systems) + 1)]
    for name, figures in results.items():
        rows.append([name, *(number(figures[it]) if it in figures else "" for it in systems)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def main() -> None:
    options = parse_options()
    results: Results = {}
    try:
        with tempfile.TemporaryDirectory(prefix="bench-", dir=options.directory) as place:
            measure(options, Path(place).resolve(), results)
    except ClusterFailed as problem:
        sys.exit(f"bench: {problem}")
    finally:
        print(f"{options.gb:g} GB in values of {options.value_bytes} bytes\n\n{table(results)}")


if __name__ == "__main__":
    main()
