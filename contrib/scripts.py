"""The code of bin/3u.py, bin/5u.py, bin/7u.py and bin/monitor."""

import json
import sys
from pathlib import Path
from typing import Any

from click import echo as say
from twisted.internet.defer import Deferred, ensureDeferred, gatherResults
from twisted.internet.task import react

from contrib.cluster import Cluster, ConfigError, PortTaken, read_config, require_free, wipe
from contrib.keyboard import stop_at_key_press
from contrib.rest_client import RestClient
from uring.cli.local_cluster import cluster as local
from uring.cli.local_cluster.foreground import run_cluster
from uring.client import Change, Watch
from uring.errors import UringError

ROOT = Path(__file__).resolve().parent.parent
FOLDER = Path("uring-test-cluster")
"""Not the current directory, where ``twist uring`` keeps a user's data under the same names."""
CHANNELS = ("kv", "mring", "uring")


def test_cluster(config: str) -> None:
    """Wipe, start, and join the nodes of contrib/``config``; stop them at a key or a signal."""

    def formed(cluster: local.Cluster, took: float) -> None:
        for server in cluster.servers:
            say(f"{server.node_id}: {server.address}")
        say(f"formed: {len(cluster.servers)} nodes in {took:.1f} s; any key or Ctrl-C stops them")

    try:
        nodes = read_config(ROOT / "contrib" / config)
        # Otherwise the nodes that use the ports would lose their data.
        require_free("127.0.0.1", [node.port for node in nodes])
    except (ConfigError, PortTaken) as error:
        sys.exit(str(error))

    def make(reactor: Any) -> Cluster:
        stop_at_key_press(reactor)
        cluster = Cluster(nodes, FOLDER, reactor=reactor)
        for server in cluster.servers:
            wipe(server)
        return cluster

    run_cluster(make, formed=formed)


def monitor() -> None:
    """Print every event as one line of JSON, from whichever of the nodes named can be reached."""
    if "-h" in sys.argv or "--help" in sys.argv:
        sys.exit("usage: bin/monitor [HOST:PORT ...]   (127.0.0.1:8081 by default)")
    addresses = sys.argv[1:] or ["http://127.0.0.1:8081"]
    react(lambda reactor: Deferred.fromCoroutine(_monitor(reactor, addresses)))


async def _monitor(reactor: Any, addresses: list[str]) -> None:
    async with RestClient(*addresses, reactor=reactor, wait_for_ready=False) as client:
        try:
            await client.status()
        except UringError as error:
            print(error, file=sys.stderr)
            raise SystemExit(1) from error
        await gatherResults([ensureDeferred(_print(client.watch(each))) for each in CHANNELS])


async def _print(watch: Watch) -> None:
    """Print changes for ever; the watch goes on at another node when one is lost."""
    async for news in watch:
        if isinstance(news, Change):
            line = {"channel": news.channel, "revision": news.revision, "msg": news.event}
            say(json.dumps(line))
        elif news.begins:
            say(json.dumps({"channel": watch.channel, "snapshot": news.revision}))
