"""The types that mypy infers in a program that uses the client."""

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.selection import slow

PROGRAM = """
from typing import Any, assert_type

import uring.client.asyncio
from uring.client.sync import Client, Run, Settings

client, waiting = Client(), uring.client.asyncio.Client()
assert_type(client.settings("a/", decode=int)["b"], int)
assert_type(client.settings("a/", decode=int).start().get("b"), int | None)
assert_type(waiting.settings("a/", decode=float).snapshot()["b"], float)
assert_type(client.settings("a/")["b"], Any)
untyped: Settings = client.settings("a/")


class Shop:
    @client.locked("customer/{customer}")
    def charge(self, customer: str, amount: int = 1) -> bool:
        return True

    @waiting.locked("customer/{customer}")
    async def refund(self, customer: str) -> int:
        return 1


async def job(run: Run) -> None: ...


client.schedule("a", every=1).start(lambda run: run.put("a", run.to_thread(str, 1)))
client.schedule("a", every=1).start(job)  # type: ignore[arg-type]
client.timers("a").run(job)  # type: ignore[arg-type]


async def main() -> None:
    assert_type(Shop().charge("acme", amount=2), bool)
    assert_type(await Shop().refund(customer="acme"), int)
    Shop().charge(7)  # type: ignore[arg-type]
    await Shop().refund()  # type: ignore[call-arg]
    waiting.locked("jobs")(len)  # type: ignore[arg-type]
"""


class TypeTests(SynchronousTestCase):
    @slow
    def test_program(self):
        """With --strict, an expected error that is missing is an error as well."""
        if not find_spec("mypy"):
            raise SkipTest("mypy is not installed")
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        command = [sys.executable, "-m", "mypy", "--config-file=", "--strict"]
        command += ["--follow-imports=silent", "-c", PROGRAM]
        found = subprocess.run(command, cwd=folder, capture_output=True, text=True)
        self.assertEqual(found.returncode, 0, found.stdout + found.stderr)
