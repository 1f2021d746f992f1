"""The command of ``uring lock``, when ``uring lock`` is signalled or killed."""

import os
import signal
import sys
from subprocess import PIPE, Popen

from twisted.internet import reactor
from twisted.internet.task import deferLater
from twisted.internet.threads import deferToThread
from twisted.trial.unittest import SkipTest, TestCase

from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, in_time
from uring.testing import start_node

SLEEP = f"sleep {2 * WAIT_SECONDS:g}"
"""Outlasts every wait, so that only a signal can end the command in time."""
STUBBORN = f"trap '' TERM; ({SLEEP}; :) & echo $$; wait"


@slow
class KilledTests(TestCase):
    timeout = TEST_SECONDS

    async def holder(self, script):
        """Return the process of ``uring lock`` when its command has printed a line."""
        node = await start_node()
        self.addCleanup(node.stop)
        words = ["-e", node.endpoint, "lock", "--ttl", "4", "job", "--", "sh", "-c", script]
        process = Popen([sys.executable, "-m", "uring", *words], stdout=PIPE)
        self.addCleanup(process.stdout.close)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        await deferToThread(process.stdout.readline)
        return process

    async def assertEnds(self, process):
        """Check that the command ends long before its sleep; each process has the pipe open."""
        reading = deferToThread(process.stdout.read)
        self.assertEqual(await in_time(reading, "the end of the output"), b"")

    async def test_descendants(self):
        """All processes of the command end, even if they ignore SIGTERM."""
        process = await self.holder(STUBBORN)
        process.kill()
        await self.assertEnds(process)

    async def test_while_stopping(self):
        """Processes that were told to stop end, too, although their parent has ended already."""
        orphan = f"trap '' TERM; echo; while kill -0 $$; do sleep 0.1; done; echo; {SLEEP}"
        process = await self.holder(f"({orphan}) 2> /dev/null & wait")
        process.terminate()
        await deferToThread(process.stdout.readline)
        process.kill()
        await self.assertEnds(process)

    async def test_signals_terminate_the_command_and_its_exit_code_is_passed_on(self):
        process = await self.holder(f"trap 'exit 5' TERM; (echo; exec {SLEEP}) & wait")
        process.terminate()
        process.send_signal(signal.SIGHUP)
        await self.assertEnds(process)
        self.assertEqual(await deferToThread(process.wait), 5)

    async def test_signal_that_reaches_another_thread_terminates_the_command(self):
        if sys.platform != "linux":
            raise SkipTest("only Linux lets a process signal another one's thread")
        process = await self.holder(f"echo; exec {SLEEP}")
        await deferLater(reactor, 0.5)  # until the main thread waits
        os.kill(max(map(int, os.listdir(f"/proc/{process.pid}/task"))), signal.SIGTERM)
        await self.assertEnds(process)
