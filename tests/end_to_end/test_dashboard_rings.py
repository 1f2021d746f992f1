"""The dashboard shows the vnodes of rings, and follows their handoffs."""

import time

from twisted.internet.defer import Deferred

from tests.end_to_end.browsing import EVIL, BrowserTestCase
from tests.selection import slow
from uring.client.internal import context_of
from uring.client.named_rings.calls import RingCalls
from uring.core.recipes.routers import report_key, ring_reports_prefix
from uring.core.recipes.worker_reports import BackupReport, WorkerReport


class EmptyStorage:
    def __init__(self, hanging=()):
        self.hanging = {vnode: Deferred() for vnode in hanging}

    async def dump(self, vnode):
        if vnode in self.hanging:
            await self.hanging[vnode]
        yield b""

    async def load(self, vnode, piece):
        pass

    async def drop(self, vnode):
        pass

    async def has_data(self, vnode):
        return False


ROWS = """[...document.querySelectorAll("#loads tbody tr")].map((row) => ({
  label: row.cells[0].innerText, color: row.querySelector(".chip").style.background,
  vnodes: row.cells[1].innerText,
}))"""
ARCS = """Object.fromEntries([...document.querySelectorAll("#named-rings path.vnode")].map(
  (arc) => [arc.textContent, [arc.classList[1], arc.getAttribute("fill")]]))"""


@slow
class MringTests(BrowserTestCase):
    async def test_nodes_list_their_vnodes_and_keep_their_colors_when_one_is_removed(self):
        address = (await self.formed(1)).servers[0].address
        client = self.client(address)
        await client.set_ring_size(6)
        await client.add_ring_node("n1")
        page = await self.opened(address)
        await self.until_in(page, "#loads", "0\N{EN DASH}5")
        for node in ("n2", "n3"):
            await client.add_ring_node(node)
        await self.until_in(page, "#loads", "n3")
        before = await page.evaluate(ROWS)
        await client.remove_ring_node("n1")
        await page.until(f"{ROWS}.length === 2")
        after = await page.evaluate(ROWS)
        for name in ("label", "color"):
            self.assertEqual([row[name] for row in after], [row[name] for row in before[1:]])


@slow
class NamedRingTests(BrowserTestCase):
    async def test_a_vnode_in_a_handoff_is_drawn_with_its_owner_and_its_next_owner(self):
        address = (await self.formed(1)).servers[0].address
        ring = self.client(address).ring("counters")
        await ring.create(2)
        storage = EmptyStorage(hanging=[1])
        page = await self.opened(address)
        async with (
            ring.join(storage, worker="a", directory=self.directory / "a"),
            ring.join(EmptyStorage(), worker="b", directory=self.directory / "b"),
        ):
            await self.until_in(page, "#named-rings", "Inner arcs show the next owner")
            during = await page.evaluate(ARCS)
            storage.hanging.pop(1).callback(None)
            await self.until_in(page, "#named-rings", "settled")
            after = await page.evaluate(ARCS)
        self.assertEqual(after.keys(), {"a: vnodes 0", "b: vnodes 1"})
        expected = {
            "a: vnodes 0\N{EN DASH}1": after["a: vnodes 0"],
            "a → b: vnodes 1": ["moving", after["b: vnodes 1"][1]],
        }
        self.assertEqual(during, expected)

    async def test_a_hanging_dump_a_dead_worker_and_waiting_vnodes_are_shown(self):
        address = (await self.formed(1)).servers[0].address
        ring = self.client(address).ring("counters")
        await ring.create(8)
        storage = EmptyStorage(hanging=[7])
        page = await self.opened(address)
        async with ring.join(storage, worker="a", directory=self.directory / "a"):
            async with ring.join(EmptyStorage(), worker=EVIL, directory=self.directory / "b"):
                moves = "1 of 8 vnodes still to move", f"a → {EVIL}: 1 vnode", "0\N{EN DASH}3, 7"
                await self.until_in(page, "#named-rings", *moves, "has a stuck handoff")
                await self.until_in(page, "#health", "1 problem")
                storage.hanging.pop(7).callback(None)
                await self.until_in(page, "#named-rings", "settled")
                await self.until_in(page, "#health", "Healthy")
            await self.until_in(page, "#named-rings", "down", "uring ring abandon --ring counters")
            await self.until_in(page, "#health", "1 problem")
            calls = RingCalls(context_of(self.client(address)), ring.name)
            lineages = sorted((await calls.read()).lineages)
            await calls.change("LoadVnodes", backup="id", size=8, lineages=lineages, lost=[EVIL])
            await self.until_in(page, "#named-rings", "4 vnodes waiting", "4 waiting", "no backup=")

    async def test_each_workers_backup_has_its_age_and_a_failing_one_stands_out(self):
        address = (await self.formed(1)).servers[0].address
        client = self.client(address)
        ring = client.ring("counters")
        await ring.create(8)

        async def report(worker, age, cause=""):
            state = await RingCalls(context_of(client), ring.name).read()
            lease = state.processes[worker].lease
            # A time in the future keeps the age from rising.
            backup = BackupReport(10, time.time() + 3600, age, True, "one", cause)
            key = report_key(ring_reports_prefix(ring.name), lease)
            await client.put(key, WorkerReport(backup).encode(), lease=lease)

        async def until_marked(text):
            cells = "[...document.querySelectorAll('#named-rings td.bad')]"
            await page.until(f"{cells}.map((each) => each.innerText).join() === {text!r}")

        page = await self.opened(address)
        async with (
            ring.join(EmptyStorage(), worker="a", directory=self.directory / "a"),
            ring.join(EmptyStorage(), worker="b", directory=self.directory / "b"),
        ):
            self.assertNotIn(
                "backup", (await self.until_in(page, "#named-rings", "settled")).lower()
            )
            await report("a", 7)
            await self.until_in(page, "#named-rings", "Backup", "7 s ago", "reports no backup")
            await until_marked("unknown")
            await report("b", 600, EVIL)
            await self.until_in(page, "#named-rings", f"600 s old: {EVIL}")
            await until_marked("10 min ago")
            cell = "document.querySelector('#named-rings td.bad')"
            self.assertTrue(await page.evaluate(f"{cell}.scrollWidth <= {cell}.clientWidth"))
            await self.until_in(page, "#health", "1 problem")
            await report("b", 3)
            await until_marked("")
            await self.until_in(page, "#health", "Healthy")
