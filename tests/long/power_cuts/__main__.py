"""Cuts the power of three large nodes during compactions and snapshots.  It needs root."""

import argparse
import os
import shutil
import sys
import tempfile
from functools import partial
from pathlib import Path
from random import Random, SystemRandom
from typing import Any

from twisted.internet.task import react

from contrib import disks, sandbox
from tests.long.faults.history import History
from tests.long.faults.network import Loopback
from tests.long.faults.nodes import Cluster
from tests.long.power_cuts.campaign import Campaign

DEFAULT_FLUSH_BYTES = 32 << 20


def parser() -> argparse.ArgumentParser:
    found = argparse.ArgumentParser(prog="python -m tests.long.power_cuts", description=__doc__)
    store = found.add_mutually_exclusive_group()
    store.add_argument("--megabytes", type=int, default=500, help="the size of the store")
    store.add_argument("--backup", type=Path, help="restore the store from this file")
    found.add_argument("--cuts", type=int, default=20, help="the number of power cuts")
    found.add_argument("--seed", type=int, default=SystemRandom().randrange(2**31))
    found.add_argument("--preload", default="", help="a library that all nodes load (LD_PRELOAD)")
    found.add_argument("--directory", help="where to create the folder for the disks and logs")
    return found


def main(arguments: list[str]) -> None:
    asked = parser().parse_args(arguments)
    if not sandbox.is_inside():
        if lacking := sandbox.lacking():
            sys.exit(f"cannot cut the power: {lacking}")
        sys.exit(abs(sandbox.run_inside(__package__, arguments)))
    sandbox.run("ip", "link", "set", "lo", "up")
    react(run, [asked])


async def run(reactor: Any, asked: argparse.Namespace) -> None:
    directory = Path(tempfile.mkdtemp(prefix="uring-power-cuts-", dir=asked.directory)).absolute()
    if disks.best(directory) is not disks.Ext4:
        directory.rmdir()
        sys.exit("cannot cut the power: an ext4 in a loop device needs root")
    size = os.path.getsize(asked.backup) if asked.backup else asked.megabytes * 10**6
    print(f"seed {asked.seed}; the nodes' logs are in {directory}/logs", flush=True)
    random = Random(asked.seed)
    history = History(random)
    # The image is sparse.  It has room for a snapshot, and for what the run adds to the store.
    disk = partial(disks.Ext4, megabytes=disks.MEGABYTES + 6 * size // 10**6, discards=True)
    cluster = Cluster(
        reactor, directory, Loopback(), disk, node_options(size), history, preload=asked.preload
    )
    campaign = Campaign(cluster, random, size, asked.backup)
    try:
        await campaign.run(asked.cuts)
    finally:
        cluster.abandon()
        for image in directory.glob("disks/*.ext4"):
            image.unlink()
    print(f"power cuts: {', '.join(f'{n} during {kind}' for kind, n in campaign.cuts.items())}")
    print(f"violations: {len(history.violations)}", flush=True)
    if history.violations:
        sys.exit(1)
    for slot in cluster.slots.values():
        sandbox.run("umount", str(slot.disk.path))
    shutil.rmtree(directory)


def node_options(store_bytes: int) -> tuple[str, ...]:
    """Return options with which a snapshot and a compaction are due after few writes."""
    flush_bytes = min(DEFAULT_FLUSH_BYTES, max(1 << 20, store_bytes // 25))
    return "--trailing-entries=100", f"--snapshot-bytes={flush_bytes}"


if __name__ == "__main__":
    main(sys.argv[1:])
