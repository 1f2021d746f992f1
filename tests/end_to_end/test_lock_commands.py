"""The commands ``uring lock`` and ``uring elect``, and the commands that they run."""

import sys

from tests.end_to_end.base import CommandTestCase
from tests.selection import slow
from uring.client import Client

LOOP = "echo started; while :; do sleep 0.1; done"


class LockCommandTests(CommandTestCase):
    @slow
    async def test_lock(self) -> None:
        """A command runs under a lock, knows its token, and its exit code is the client's."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        shell = ("lock", "jobs", "--", "sh", "-c")
        told = await self.uring(*shell, "echo $URING_LOCK_KEY; exit 9", code=9)
        self.assertTrue(told.startswith("jobs/"), told)
        await self.uring(*shell, "kill -KILL $$", code=128 + 9)
        await self.uring("lock", "jobs", "--", "no-such-command", code=127)
        await self.uring("lock", "jobs/", "--", "true", code=2)
        holder = self.begin("lock", "jobs", "--ttl", "5")
        _, token = (await holder.line()).split()
        await self.uring("lock", "jobs", "--wait", "0", "--", "echo", "no", code=3)
        await self.uring("lock", "jobs", "--wait", "0.5", "--", "echo", "no", code=3)
        waiting = self.begin(*shell, "echo $URING_LOCK_TOKEN; exec sleep 60")
        client = Client(self.endpoints)
        self.addCleanup(client.close)

        async def queued() -> bool:
            return len((await client.page("jobs/")).items) == 2

        await self.until(queued)
        holder.signal("INT")
        self.assertEqual(await holder.ended, 0)
        self.assertGreater(int(await waiting.line()), int(token))
        (mine,) = (await client.page("jobs/")).items
        await self.uring("lease", "revoke", str(mine.lease))
        self.assertEqual(await waiting.ended, 7)
        stopped = self.begin(*shell, "echo started; exec sleep 60")
        await stopped.line()
        stopped.signal("TERM")
        self.assertEqual(await stopped.ended, 128 + 15)
        self.assertEqual((await client.page("jobs/")).items, ())

    @slow
    async def test_elect(self) -> None:
        """Candidates lead one after the other; who asks is told who it is."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        await self.uring("elect", "boss", code=1)
        first = self.begin("elect", "boss", "one")
        await first.line()
        self.assertEqual(await self.uring("elect", "boss"), "one\n")
        observer = self.begin("elect", "boss", "--listen")
        self.assertEqual(await observer.line(), "one")
        second = self.begin("elect", "boss", "two", "--", "sh", "-c", "echo started; exec sleep 60")
        first.signal("INT")
        self.assertEqual(await first.ended, 0)
        while await observer.line() != "two":
            pass  # it may have seen that nobody led for a moment
        await second.line()  # others may hear that it leads before it does
        second.signal("TERM")
        self.assertEqual(await second.ended, 128 + 15)
        observer.signal("INT")
        self.assertEqual(await observer.ended, 0)

    @slow
    async def test_descriptors(self) -> None:
        """A command gets the descriptors that a shell has opened for it."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        inner = f"{sys.executable} -m uring lock b -- cat /dev/fd/7"
        await self.uring("lock", "a", "--", "sh", "-c", f"exec 7</dev/null; exec {inner}")

    async def test_all_processes(self) -> None:
        """The lock is free when all processes of the command have ended."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        script = f"(trap 'sleep 0.3; echo ended; exit' TERM; {LOOP}); :"
        running = self.begin("lock", "jobs", "--", "sh", "-c", script)
        await running.line()
        running.signal("TERM")
        self.assertEqual(await running.line(), "ended")
        self.assertEqual(await running.ended, 128 + 15)

    @slow
    async def test_ctrl_c(self) -> None:
        """The command decides what Ctrl-C means."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        script = f"trap 'sleep 0.3; exit 5' INT; {LOOP}"
        running = self.begin("lock", "jobs", "--", "sh", "-c", script, terminal=True)
        await running.line()
        assert running.transport is not None
        running.transport.write(b"\x03")
        self.assertEqual(await running.ended, 5)

    @slow
    async def test_ctrl_c_had_no_effect(self) -> None:
        """Ctrl-C ends a command that does not get it, because it has its own process group."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        command = ("timeout", "1h", "sh", "-c", LOOP)
        running = self.begin("lock", "jobs", "--", *command, terminal=True)
        await running.line()
        assert running.transport is not None
        running.transport.write(b"\x03")
        self.assertEqual(await running.ended, 128 + 15)
