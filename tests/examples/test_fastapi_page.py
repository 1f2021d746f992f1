"""The program of docs/guides/fastapi.md runs as it is printed."""

import json
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from contrib.cluster import free_ports
from tests.selection import slow
from tests.support.patience import WAIT_SECONDS
from uring.testbed.node import fresh_node

PAGE = Path(__file__).parents[2] / "docs/guides/fastapi.md"


@slow
class PageTests(SynchronousTestCase):
    def wait_for(self, text, count=1):
        deadline = time.monotonic() + WAIT_SECONDS
        while self.log.read_text().count(text) < count:
            self.assertLess(time.monotonic(), deadline, self.log.read_text())
            time.sleep(0.05)

    def test_program(self):
        if not (find_spec("fastapi") and find_spec("uvicorn")):
            raise SkipTest("FastAPI or uvicorn is not installed")
        text, folder = PAGE.read_text("utf-8"), Path(self.mktemp())
        folder.mkdir()
        (folder / "shop.py").write_text(re.search(r"```python\n(.*?)```", text, re.S)[1])
        (port,) = free_ports(1)
        command = [*re.search(r"\$ (uvicorn .*)", text)[1].split(), f"--port={port}"]
        url = re.search(r"\$ curl -X POST (.*)", text)[1].replace("8000", str(port))
        self.log = folder / "output"

        def order(_):
            with build_opener(ProxyHandler({})).open(url, b"", WAIT_SECONDS) as response:
                return json.load(response)["orders"]

        with fresh_node(), self.log.open("w") as output, ThreadPoolExecutor(3) as threads:
            server = subprocess.Popen(
                [sys.executable, "-m", *command], cwd=folder, stdout=output, stderr=output
            )
            try:
                self.wait_for("Application startup complete", 3)
                self.assertEqual(sorted(threads.map(order, range(9))), [*range(1, 10)])
                self.wait_for("reminder for 7")
                self.wait_for("report for")
            finally:
                server.terminate()
                server.wait(WAIT_SECONDS)
        log = self.log.read_text()
        reports = re.findall(r"report for .{25}", log)
        self.assertEqual(len(reports), len(set(reports)))
        self.assertEqual(log.count("Application shutdown complete"), 3, log)
        self.assertNotIn("Traceback", log)
