"""Screenshots of the dashboard, from a real cluster in a real browser: ``tox -e screenshots``.

The cluster goes through every state that an operator may find it in, and the pictures in the
documents are written beside this file.  ``--all DIRECTORY`` writes each state there, wide and
narrow, light and dark, to look at after a change of the page.
"""

import argparse
import socket
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater, react

from contrib import Cluster, UringServer
from contrib.cluster import Node, free_ports
from contrib.load import Load
from tests.support.browser import Browser, Page
from uring.client import Client, Lock

HERE = Path(__file__).parent
BYTES_MAX = 300_000
WIDE: dict[str, Any] = {"width": 1440, "height": 900}
NARROW: dict[str, Any] = {"width": 390, "height": 844, "mobile": True}
LOOKS = {
    "": WIDE,
    "-dark": {**WIDE, "dark": True},
    "-phone": NARROW,
    "-phone-dark": {**NARROW, "dark": True},
}
IN_DOCUMENTS = ("", "-jobs")
"""By state and look; a healthy cluster has no name of its own."""
HEIGHTS = {"": 1490, "-jobs": 520}
"""The pictures in the documents that need a window of another height."""
VNODES = 64
START_SECONDS = 180.0
BACKLOG_SECONDS = 100.0
"""How long the webhooks fall behind before their charts are shown."""
HISTORY_SECONDS = 32.0
"""Time for curves and time lines to get a length."""
FONTS = """<?xml version="1.0"?>
<!DOCTYPE fontconfig SYSTEM "fonts.dtd">
<fontconfig>
<match><test name="family"><string>system-ui</string></test>
<edit name="family" mode="prepend" binding="strong"><string>Inter</string></edit></match>
<match><test name="family"><string>sans-serif</string></test>
<edit name="family" mode="prepend" binding="strong"><string>Inter</string></edit></match>
</fontconfig>
"""
"""Stands for the fonts of a desktop, if it is installed (Debian: fonts-inter)."""
KEYS = {
    "beep": "boop",
    "config/orders.toml": "[retries]\ncount = 3\npause-ms = 250\n",
    "config/returns.toml": "[retries]\ncount = 1\n",
    "features/new-checkout": '{"enabled": true, "share": 0.25}',
    "limits/orders": "250/s",
    "services/web/1": "10.0.0.7:443",
    "services/web/2": "10.0.0.8:443",
}
OPEN_KEY = """(async () => {
  for (const text of ["config/", "orders.toml"]) {
    for (let entry; !entry; await new Promise((done) => setTimeout(done, 100))) {
      entry = [...document.querySelectorAll("#keys button")].find((e) => e.title.includes(text));
      entry?.click();
    }
  }
})()"""
SHIM = """\
import socket
import sys

if "uring" in sys.orig_argv:
    socket.gethostname = lambda: "uring"
    sys.orig_argv = ["twistd", "-n", *sys.orig_argv[sys.orig_argv.index("uring") :]]
"""
"""Imported by every node, which then reports an invented host, and that twistd has started it."""
RUN_SHOP = "import runpy; runpy.run_path('shop.py', run_name='__main__')"
"""Its tracebacks then have a relative path."""
SHORTER = "(s => { s.value = '120'; s.dispatchEvent(new Event('change')); })(span)"
"""Chooses the shortest of the time lines that the page offers."""
FOLD = "document.querySelectorAll('#partitions .fold').forEach((e) => e.click())"
"""Collapses or expands every set of partitions."""
IS_MOVING = rf"/\b([1-9]|10) of {VNODES} vnodes still to move/.test(document.body.innerText)"
"""Whether the named ring's new worker has at least 6 of its 16 vnodes, but not all."""
COLOUR_BY = (
    "[...document.querySelectorAll('.choices button')].find((e) => e.innerText == '{}').click()"
)


@define
class Scene:
    """A cluster of three nodes, one that belongs to none, and programs that use the cluster."""

    reactor: Any
    directory: Path
    cluster: Cluster = field(init=False)
    stranger: UringServer = field(init=False)
    client: Client = field(init=False)
    load: Load | None = field(default=None, init=False)
    _locks: list[Lock] = field(factory=list, init=False)
    _leases: dict[str, int] = field(factory=dict, init=False)
    """By node of the ring."""
    _workers: dict[str, subprocess.Popen[bytes]] = field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        *ports, other = free_ports(4)
        nodes = [Node(port, number, number == 1) for number, port in enumerate(ports, 1)]
        name = ["--cluster-name", "Orders, production"]
        self.cluster = Cluster(nodes, self.directory, options=name, reactor=self.reactor)
        servers = self.cluster.servers
        self.stranger = UringServer(
            4,
            other,
            peers=[servers[0].address],
            data_dir=self.directory / "raft-leveldb-4",
            options=name,
            reactor=self.reactor,
        )
        addresses = [server.address for server in servers]
        self.client = Client(*addresses, reactor=self.reactor)

    async def wait(self, seconds: float) -> None:
        """Let time pass."""
        await deferLater(self.reactor, seconds)

    async def start(self) -> None:
        """Start the cluster, and use it as a small shop might."""
        await self.cluster.start(START_SECONDS)
        await self.cluster.join()
        for name, value in KEYS.items():
            await self.client.put(name, value)
        await self.wait(5)  # until every node knows that it is up to date, and times are exact
        await self._make_ring()
        await self.client.ring("catalogue").create(VNODES)
        for role, count in (("orders", 3), ("shipping", 2), ("catalogue", 3), ("web", 3)):
            for number in range(1, count + 1):
                self._start_worker(f"{role}-{number}")
        for name, value, limit in (
            ("billing/invoices", "app-1 4711", None),
            ("billing/invoices", "app-3 812", None),
            ("exports", "app-2 2290", 5),
            ("exports", "app-3 907", 5),
        ):
            lock = self.client.lock(name, 600, value=value, limit=limit)
            self._locks.append(lock)
            Deferred.fromCoroutine(lock.acquire()).addErrback(lambda failure: None)
        lease = await self.client.grant(3600)
        await self.client.put("services/mail/1", "10.0.0.9:25", lease=lease)
        self.load = Load(self.client, self.reactor, keys=6)

    def _start_worker(self, name: str) -> None:
        endpoints = ",".join(server.address for server in self.cluster.servers)
        command = [sys.executable, "-c", RUN_SHOP, endpoints, name, str(self.directory)]
        self._workers[name] = subprocess.Popen(command, cwd=HERE, stderr=subprocess.DEVNULL)

    async def _make_ring(self) -> None:
        """Put three nodes on the ring, of which one has not got all of its vnodes yet."""
        client = self.cluster.clients[0]
        await client.mring_set_size(VNODES)
        leases = self._leases
        for name in ("shard-a", "shard-b", "shard-c"):
            answer = await client.execute_as(
                "MRing", "Join", node=name, instance=name, address="10.0.0.9:9000", ttl=3600
            )
            leases[name] = answer.data["lease"]
            found = await client.execute_as("MRing", "GetHandoffs", count=1000)
            for each in found.data["handoffs"][: -4 if name == "shard-c" else None]:
                about = {"vnode": each["vnode"], "lease": leases[each["owner"]]}
                await client.execute_as("MRing", "FinishHandoff", joined=each["joined"], **about)

    async def grow_catalogue(self, page: Page) -> None:
        """Add a fourth worker to the named ring, and wait until it has some of its vnodes."""
        await page.until_text("catalogue-1", "catalogue-2", "catalogue-3", "settled")
        (self.directory / "filled").touch()
        self._start_worker("catalogue-4")
        await page.until(IS_MOVING)

    async def send_reminders(self) -> None:
        """Let one timer succeed, one fail, and one be cancelled."""
        reminders = self.client.timers("reminders")
        for customer, after, host in ((16, 0, "com"), (17, 0, "invalid"), (18, 600, "com")):
            data = {"customer": customer, "email": f"ada@example.{host}"}
            await reminders.set(f"customer/{customer}", after=after, data=data)
        await reminders.cancel("customer/18")

    async def stop(self) -> None:
        """End everything."""
        if self.load is not None:
            self.load.stop()
        for worker in self._workers.values():
            worker.kill()
            worker.wait()
        for lock in self._locks:
            await lock.release()
        await self.client.close()
        if self.stranger.running:
            await self.stranger.die()
        await self.cluster.stop()

    async def _incident(self, page: Page) -> AsyncIterator[str]:
        """Let timers fall behind and fail, and yield the name of each view of that."""
        for name in ("webhooks-1", "trouble-1"):
            self._start_worker(name)
        await self.wait(BACKLOG_SECONDS)
        await page.evaluate("location.hash = '#work'")
        await page.until_text("is retrying", "mailboxes")
        yield "-incident"
        await page.evaluate("location.hash = '#jobs'")
        await page.until_text("Largest backlogs")
        yield "-sets"
        await page.click("#job-sets [data-key=webhooks] a")
        await page.until_text("Delay until start", "Timers of webhooks")
        await page.command("Input.dispatchMouseEvent", type="mouseMoved", x=0, y=0)  # no hovering
        yield "-set"
        await page.click("#set-actions button")
        yield "-pause"
        await page.click("#confirm-no")
        await page.click("[aria-label='Show due timers with the key tenant/7']")
        await page.click("[aria-label^='Cancel due timers']")
        await page.until("document.getElementById('confirm').open")
        yield "-cancel"
        await page.click("#confirm-no")

    async def states(self, page: Page) -> AsyncIterator[str]:
        """Bring the cluster into one state after the other, and yield the name of each."""
        first, second, third = self.cluster.servers
        await self.start()
        self.stranger.start()
        async with Client(
            self.stranger.address, reactor=self.reactor, timeout=START_SECONDS
        ) as client:
            await client.status()
        await self.wait(5)
        await page.go(f"http://{self.stranger.address}/")
        await page.until_text("Not a member")
        yield "-not-a-member"
        leader = self.cluster.servers[int((await self.client.status())["leader"]) - 1]
        await leader.die()
        await self.wait(8)
        leader.start()
        await page.go(f"http://{second.address}/")
        await page.until_text("3 of 3", "responds again")
        await page.evaluate(OPEN_KEY)
        await page.evaluate(SHORTER)
        for name in ("orders-4", "orders-5"):
            await self.wait(HISTORY_SECONDS / 2)
            self._start_worker(name)
        yield "-cluster"  # while the timeline still shows the election
        await page.until_text("Healthy")
        await self.grow_catalogue(page)
        await page.evaluate(FOLD)  # to make room for the named ring
        yield ""
        await page.evaluate(FOLD)
        await page.evaluate(COLOUR_BY.format("Load"))
        await page.type("[data-key=orders] .inspector input", "42")
        await page.command("Input.dispatchMouseEvent", type="mouseMoved", x=0, y=0)  # no hovering
        yield "-load"
        await page.evaluate(COLOUR_BY.format("Owner"))
        await self.send_reminders()
        await page.evaluate("location.hash = '#jobs?q=customer/'")
        await page.until("document.querySelector('#job-timer-list .tag.bad') !== null")
        yield "-jobs"
        await page.click("#job-timer-list tr:has(.tag.bad) a")
        await page.until_text("given up")
        yield "-timer"
        await page.evaluate("location.hash = '#jobs?schedule=update-stock'")
        yield "-schedule"
        await self.client.timers("reminders").cancel("customer/17")
        await page.click("[href='#work']")
        await page.click("[aria-label='Pause partition 42']")
        await page.click("#confirm-yes")
        await page.click("[aria-label='Drain worker orders-2']")
        await page.click("#confirm-yes")
        self._workers["shipping-2"].terminate()
        await self.client.revoke(self._leases["shard-c"])
        await third.die()
        await page.until_text("Member down", "2 of 3", "wait for shipping-2", "vnodes of shard-c")
        await self.wait(7)
        yield "-trouble"
        await first.die()
        await page.until_text("No quorum", "1 of 3")
        await self.wait(5)
        yield "-no-quorum"
        first.start()
        third.start()
        await self.cluster.clients[0].wait_until_up(START_SECONDS)
        await page.until_text("3 of 3")
        async for state in self._incident(page):
            yield state
        await self.client.add_token("admin", "me")
        await page.go(f"http://{second.address}/")
        await page.until_text("Sign in")
        yield "-sign-in"


async def take(reactor: Any, directory: Path, everything: Path | None) -> None:
    """Take a picture of every state."""
    fonts = directory / ".config" / "fontconfig" / "fonts.conf"
    fonts.parent.mkdir(parents=True)
    fonts.write_text(FONTS)
    socket.gethostname = lambda: "admin"  # a cancelled timer shows who has cancelled it
    (directory / "sitecustomize.py").write_text(SHIM)
    sys.path.insert(0, str(directory))  # which the nodes get, too
    scene, browser = Scene(reactor, directory), Browser(reactor, directory)
    try:
        page = await browser.open("about:blank")
        await page.look_like(**WIDE)
        async for state in scene.states(page):
            for look, size in LOOKS.items():
                name = state + look
                if everything is None and name not in IN_DOCUMENTS:
                    continue
                height = HEIGHTS.get(name, size["height"])
                await page.look_like(**{**size, "height": height})
                await page.evaluate("document.body.scrollIntoView()")
                await scene.wait(1.5)
                picture = await page.screenshot(whole=everything is not None)
                if everything is None and len(picture) > BYTES_MAX:
                    raise SystemExit(f"dashboard{name}.png has {len(picture)} bytes")
                path = (everything or HERE) / f"dashboard{name}.png"
                path.write_bytes(picture)
                print(path.name, len(picture), flush=True)
            await page.look_like(**WIDE)
    finally:
        await browser.kill()
        await scene.stop()


async def main(reactor: Any, everything: Path | None) -> None:
    """Do it in a directory that is gone afterwards."""
    if everything is not None:
        everything.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="uring-") as directory:
        await take(reactor, Path(directory), everything)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--all", type=Path, metavar="DIRECTORY", help="write all looks there")
    chosen = parser.parse_args().all
    sys.exit(react(lambda reactor: Deferred.fromCoroutine(main(reactor, chosen))))
