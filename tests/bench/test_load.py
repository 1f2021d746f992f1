"""The load generator as a process, with a server that only answers."""

import json
import sys
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import TestCase

from contrib import ROOT
from tests.selection import slow


class Server(ThreadingHTTPServer):
    """A server that counts the requests for each path."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.paths: Counter[str] = Counter()

    def handle_error(self, *_: Any) -> None:
        """Print nothing: a load that fails closes its other connections at once."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def do_POST(self) -> None:
        """Confirm a put."""
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.paths[self.path] += 1
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        """Print nothing."""


class LoadTests(TestCase):
    def setUp(self) -> None:
        self.server = Server()
        Thread(target=self.server.serve_forever, daemon=True).start()
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)

    async def load(self, *words: str) -> tuple[bytes, bytes, int]:
        """Run the load generator with two connections."""
        address = f"127.0.0.1:{self.server.server_port}"
        arguments = ["-m", "bench.load", "rest", address, "--connections=2", *words]
        found: tuple[bytes, bytes, int] = await getProcessOutputAndValue(
            sys.executable, arguments, path=str(ROOT)
        )
        return found

    @slow
    async def test_fill(self) -> None:
        """Each key is put once, and each response is timed."""
        output, errors, code = await self.load("--fill", "--keys=101", "--warm=0")
        self.assertEqual((errors, code), (b"", 0))
        self.assertEqual((len(self.server.paths), self.server.paths.total()), (101, 101))
        results = json.loads(output)
        self.assertEqual(results["sent"], 101)
        self.assertTrue(0 < results["p50_ms"] <= results["p99_ms"])

    async def test_error(self) -> None:
        """A response other than success ends the load with its text."""
        _, errors, code = await self.load("--get", "--keys=9")
        self.assertEqual(code, 1)
        self.assertIn(b"HTTP/1.1 501", errors)
