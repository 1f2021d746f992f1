"""Time each feature at a usual size and at ten times that, and mark rows that grow too fast.

    python -m bench.growth                           all scenarios
    python -m bench.growth timers django             two of them
    python -m bench.growth keys:export               the rows of "keys" that contain "export"
    python -m bench.growth settings --baseline DIR   also with the uring of another checkout

The exit code is 1 if a row of this checkout is marked, or one of its scenarios fails.
"""

import argparse
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from bench.cluster import ClusterFailed
from bench.growth import table
from bench.growth.rows import FACTOR, Order, Row
from bench.growth.scenarios import SCENARIOS
from bench.uring import Uring
from contrib import ROOT
from contrib.disks import Folder


def parse_options(words: Sequence[str]) -> argparse.Namespace:
    """Return the options.  ``selected`` maps each scenario to the texts that select its rows."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.growth",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("rows", nargs="*", metavar="SCENARIO[:TEXT]", help=", ".join(SCENARIOS))
    parser.add_argument("--baseline", type=Path, help="another checkout of uring")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies all sizes [1]")
    parser.add_argument("--seed", type=int, default=0, help="chooses other names and values [0]")
    parser.add_argument("--directory", type=Path, default=Path(), help="for the data [.]")
    options = parser.parse_args(words)
    if options.baseline and not (options.baseline / "src" / "uring").is_dir():
        parser.error(f"--baseline: {options.baseline} is not a checkout of uring")
    options.selected = {}
    for word in options.rows or SCENARIOS:
        name, _, text = word.partition(":")
        if name not in SCENARIOS:
            parser.error(f"unknown: {name}. There are {', '.join(SCENARIOS)}.")
        options.selected.setdefault(name, []).append(text)
    return options


def run_trial(root: Path, name: str, size: int, options: argparse.Namespace) -> list[Row]:
    """Run a scenario with the nodes and clients of the checkout ``root``.  Raises ClusterFailed."""
    with TemporaryDirectory(prefix="bench-", dir=options.directory.absolute()) as place:
        node = Uring(Path(place), Folder, root, nodes=1)
        node.serves_etcd = True
        try:
            node.start()
            ports = node.ports[0], node.etcd_port(0)
            texts = options.selected[name]
            order = Order(name, size, options.seed, texts, place, node.processes[0].pid, *ports)
            done = subprocess.run(
                [sys.executable, "-m", "bench.growth.program", msgspec.json.encode(order)],
                cwd=ROOT,
                env={**node.environment(), "URING_ENDPOINTS": node.endpoints[0]},
                capture_output=True,
                text=True,
                check=False,
            )
        finally:
            node.stop()
    if done.returncode:
        raise ClusterFailed(f"{node.name}, {name} with {size:,}: {done.stderr[-1500:]}")
    return msgspec.json.decode(done.stdout, type=list[Row])


def measure(root: Path, name: str, options: argparse.Namespace) -> dict[str, table.Growth]:
    """Return the growth of each selected row.  The result is empty after a failure."""
    size = max(1, round(SCENARIOS[name].size * options.scale))
    try:
        usual, large = (run_trial(root, name, each, options) for each in (size, FACTOR * size))
    except ClusterFailed as problem:
        print(problem, file=sys.stderr)
        return {}
    if not usual:
        print(f"{name} has no such row", file=sys.stderr)
    return {it.name: table.Growth(size, it, more) for it, more in zip(usual, large, strict=True)}


def measure_and_confirm(
    root: Path, name: str, options: argparse.Namespace
) -> dict[str, table.Growth]:
    """Repeat a scenario with marked rows once, because a busy machine can double a time."""
    found = measure(root, name, options)
    if marked := [row for row, growth in found.items() if growth.is_too_fast]:
        again = measure(root, name, options)
        found |= {row: again[row] for row in marked if row in again}
    return found


def main(words: Sequence[str]) -> int:
    options = parse_options(words)
    print(table.head(has_baseline=bool(options.baseline)))
    is_bad = False
    for name in options.selected:
        own = measure_and_confirm(ROOT, name, options)
        baseline = options.baseline and measure(options.baseline.absolute(), name, options)
        for row, growth in own.items():
            compared = [] if baseline is None else [baseline.get(row)]
            print(table.line(name, growth, *compared), flush=True)
        is_bad |= not own or any(each.is_too_fast for each in own.values())
    return int(is_bad)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
