"""The example of a shared room, in a browser and with several processes of uvicorn."""

import os
import re
import signal
import subprocess
import sys

from contrib import ROOT, SOURCE
from contrib.cluster import free_ports
from tests.end_to_end.browsing import BrowserTestCase
from tests.selection import slow
from tests.support.browser import BrowserFailed
from tests.support.waiting import WAIT_SECONDS, until


@slow
class SharedRoomTests(BrowserTestCase):
    def start_worker(self, node):
        (port,) = free_ports(1)
        process = subprocess.Popen(
            [sys.executable, "-m", "uvicorn", "app:app", f"--port={port}", "--log-level=critical"],
            cwd=ROOT / "examples/shared_room",
            env={**os.environ, "PYTHONPATH": str(SOURCE), "URING_ENDPOINTS": node},
        )
        self.addCleanup(process.wait, WAIT_SECONDS)
        self.addCleanup(process.kill)
        return port, process.pid

    async def visit(self, port):
        page = await self.browser.open("about:blank")

        async def has_loaded():
            await page.go(f"http://127.0.0.1:{port}/#käse & co")
            return True

        await until(has_loaded, ignoring=BrowserFailed)
        return page

    async def say(self, page, text):
        await page.command("Page.bringToFront")
        await page.type("input", text)
        await page.press_enter()

    async def test_visitors_of_different_workers_share_a_room_that_survives_a_stop(self):
        cluster = await self.formed(1)
        node = f"127.0.0.1:{cluster.servers[0].port}"
        workers = dict(self.start_worker(node) for _ in range(2))
        pages = {pid: await self.visit(port) for port, pid in workers.items()}
        for pid, page in pages.items():
            await page.until_text("käse & co", "2 here")
            await self.say(page, f"<b>from {pid}</b>")
        texts = [
            await it.until_text(*(f"<b>from {pid}</b>" for pid in pages)) for it in pages.values()
        ]
        (owner,) = {int(re.search(r"in process (\d+)", text)[1]) for text in texts}

        os.kill(owner, signal.SIGTERM)
        (survivor,) = pages.keys() - {owner}
        await pages[survivor].until_text(f"1 here, in process {survivor}")
