"""The types that mypy infers in a program that uses the client."""

import subprocess
import sys
from importlib.util import find_spec

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.selection import slow
from tests.support.shared_folders import locked_folder

PROGRAM = """
from typing import Any, assert_type

import uring.client.asyncio
from uring.client.sync import Client, Run, Settings, Unavailable, compare

client, waiting = Client(), uring.client.asyncio.Client()
assert_type(client.settings("a/", decode=int)["b"], int)
assert_type(client.settings("a/", decode=int).start().get("b"), int | None)
assert_type(waiting.settings("a/", decode=float).snapshot()["b"], float)
assert_type(client.settings("a/")["b"], Any)
untyped: Settings = client.settings("a/")
assert_type(Unavailable("down").definite, bool)
assert_type(uring.client.asyncio.NotFound("a").definite, bool)
compare("a", "version", 1, "<")
compare("a", "valeu", "b")  # type: ignore[arg-type]
compare("a", "value", "b", "==")  # type: ignore[arg-type]

from collections.abc import Iterator
from uring.client.sync import VnodeStorage

class Partial:
    def drop(self, vnode: int) -> None: ...

class Files(Partial):
    def dump(self, vnode: int) -> Iterator[bytes]: yield b""
    def load(self, vnode: int, piece: bytes) -> None: ...

class DumpsText(Partial):
    def dump(self, vnode: int) -> str: return ""
    def load(self, vnode: int, piece: bytes) -> None: ...

class LoadsLater(Partial):
    def dump(self, vnode: int) -> Iterator[bytes]: yield b""
    async def load(self, vnode: int, piece: bytes) -> None: ...

def join(declared: VnodeStorage) -> None:
    client.ring("a").join(declared, worker="a", directory=None)
    client.ring("a").join(Files(), worker="a", directory=None)
    client.ring("a").join(DumpsText(), worker="a", directory=None)  # type: ignore[arg-type]
    client.ring("a").join(LoadsLater(), worker="a", directory=None)  # type: ignore[arg-type]


class Shop:
    @client.locked("customer/{customer}")
    def charge(self, customer: str, amount: int = 1) -> bool:
        return True

    @waiting.locked("customer/{customer}")
    async def refund(self, customer: str) -> int:
        return 1


def job(run: Run) -> Shop:
    return Shop()


client.schedule("a", every=1).start(lambda run: run.put("a", run.to_thread(str, 1)))
client.schedule("a", every=1).start(job)
client.timers("a").run(job)


async def main() -> None:
    assert_type(Shop().charge("acme", amount=2), bool)
    assert_type(await Shop().refund(customer="acme"), int)
    Shop().charge(7)  # type: ignore[arg-type]
    await Shop().refund()  # type: ignore[call-arg]
    waiting.locked("jobs")(len)  # type: ignore[arg-type]
"""

TYPED_DATA = """
from dataclasses import dataclass
from typing import assert_type

from sqlalchemy.ext.asyncio import AsyncSession

import uring.client.asyncio
from uring.client import TimerRun, sync
from uring.integrations import django
from uring.integrations.sqlalchemy import AsyncDatabase, Database


@dataclass
class Hook:
    url: str


def deliver(run: TimerRun[Hook]) -> None:
    assert_type(run.timer, str)
    assert_type(run.data.url, str)
    run.data.uri  # type: ignore[attr-defined]


def blocking(run: sync.TimerRun[Hook]) -> None: ...
def untyped(run: sync.Run) -> None: ...
def other(run: TimerRun[int]) -> None: ...


hooks = sync.Client().timers("hooks", data_type=Hook)
assert_type(hooks.set("a", after=0, data=Hook("u")).data, Hook)
hooks.set("a", after=0, data="u")  # type: ignore[arg-type]
hooks.set_many({"a": {"after": 0, "data": "u"}})  # type: ignore[typeddict-item]
hooks.run(deliver)
hooks.run(blocking)
hooks.run(untyped)
hooks.run(other)  # type: ignore[arg-type]
sync.Client().timers("hooks").set("a", after=0, data="u")
sync.Client().assignments("a", data_type=Hook).run(lambda item: assert_type(item.data.url, str))
django.timers("hooks", data_type=Hook).handler()(deliver)
django.timers("hooks", data_type=Hook).set("a", after=0, data="u")  # type: ignore[arg-type]
django.timers("hooks", data_type=Hook).handler()(untyped)
django.timers("hooks", data_type=Hook).handler()(other)  # type: ignore[arg-type]
django.timers("hooks").handler()(other)


def declare(database: Database) -> None:
    def atomic(run: sync.TimerRun[Hook], session: object) -> None: ...

    hooks = database.timers("hooks", data_type=Hook)
    hooks.handler()(atomic)
    hooks.handler(atomic=False)(blocking)(sync.Client().timers("hooks").local_run("a"))
    hooks.handler(atomic=False)(other)  # type: ignore[arg-type]
    database.timers("numbers", data_type=int).handler()(atomic)  # type: ignore[arg-type]


async def main(database: AsyncDatabase, session: AsyncSession) -> None:
    async def job(run: TimerRun[Hook]) -> None: ...

    await uring.client.asyncio.Client().timers("hooks", data_type=Hook).run(job)
    hooks = database.timers("hooks", data_type=Hook)
    await hooks.set(session, "a", after=0, data=Hook("u"))
    await hooks.set(session, "a", after=0, data="u")  # type: ignore[arg-type]

    @hooks.handler()
    async def atomic(run: TimerRun[Hook], session: AsyncSession) -> None: ...

    @hooks.handler(atomic=False, per_key=2)
    async def plain(run: TimerRun[Hook]) -> None: ...

    async def with_session(run: TimerRun[Hook], session: AsyncSession) -> None: ...

    hooks.handler()(job)  # type: ignore[arg-type]
    numbers = database.timers("numbers", data_type=int)
    numbers.handler()(with_session)  # type: ignore[arg-type]
    numbers.handler(atomic=False)(job)  # type: ignore[arg-type]
"""


class TypeTests(SynchronousTestCase):
    @slow
    def test_mypy_accepts_a_typed_program(self):
        self.check(PROGRAM)

    @slow
    def test_wrong_field_and_data_of_another_type_are_rejected(self):
        self.check(TYPED_DATA)

    def check(self, program):
        """With --strict, an expected error that is missing is an error as well."""
        if not find_spec("mypy"):
            raise SkipTest("mypy is not installed")
        command = [sys.executable, "-m", "mypy", "--config-file=", "--strict"]
        command += ["--follow-imports=silent", "-c", program]
        with locked_folder("mypy") as folder:  # its cache saves most of the time
            found = subprocess.run(command, cwd=folder, capture_output=True, text=True)
        self.assertEqual(found.returncode, 0, found.stdout + found.stderr)
