"""The modules that a short program must import."""

import subprocess
import sys

from twisted.trial.unittest import SynchronousTestCase

from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client.errors import InvalidType
from uring.client.transport.json_text import decode, encode

PROGRAM = f"""
import asyncio, sys
from uring.client import asyncio as with_asyncio, sync

async def main():
    async with with_asyncio.Client(sys.argv[1], timeout={WAIT_SECONDS}) as client:
        await client.put("k", "v")

asyncio.run(main())
with sync.Client(sys.argv[1], timeout={WAIT_SECONDS}) as client:
    assert client.get("k") == "v"
print(*sys.modules)
"""


@slow
class ImportTests(ProcessTestCase):
    async def test_first_call(self):
        """A put and a get need no library but msgspec, and no recipe."""
        address = (await self.shared(1)).servers[0].address
        loaded = subprocess.check_output([sys.executable, "-c", PROGRAM, address], text=True)
        heavy = {"attr", "h11", "twisted", "uring.client.locks", "zoneinfo"}
        self.assertEqual(heavy & set(loaded.split()), set())


class JsonTests(SynchronousTestCase):
    def test_refused(self):
        """A value that JSON cannot express is not silently turned into something else."""
        for value in (b"bytes", float("nan"), "\ud800", {1, 2}):
            self.assertRaises(InvalidType, encode, {"then": [value]})

    def test_invalid_json_raises_value_error(self):
        for text in (b"\xff", b"{", b"[" * 100_000):
            self.assertRaises(ValueError, decode, text)
