"""The listener and the thread pool, within programs that fork or use gevent."""

import subprocess
import sys
from importlib.util import find_spec

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS

FORK = f"""
import contextlib, os, stat

def sockets():
    found = set()
    for name in os.listdir("/dev/fd"):
        with contextlib.suppress(OSError):
            if stat.S_ISSOCK((status := os.fstat(int(name))).st_mode):
                found.add(status.st_ino)
    return found

async def main(runtime):
    received = []

    class Peer:
        data_received = received.append
        def connection_made(self, stream):
            stream.write(b"welcome")
        def connection_lost(self, error):
            pass

    async def until_received(count):
        while len(received) < count:
            await runtime.sleep(0.01)

    await runtime.sleep(0)
    earlier = sockets()
    network = runtime.network(None)
    listener = await network.listen("127.0.0.1", 0, Peer)
    stream = await network.connect(f"127.0.0.1:{{listener.port}}", Peer(), {WAIT_SECONDS})
    await until_received(1)
    assert len(sockets() - earlier) == 3
    if not (pid := os.fork()):
        os._exit(len(sockets() - earlier))
    inherited = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    assert inherited == 0, f"the child has {{inherited}} sockets"
    stream.write(b"still open")
    await network.connect(f"127.0.0.1:{{listener.port}}", Peer(), {WAIT_SECONDS})
    await until_received(3)
    listener.close()

"""

FORK_DURING_CALLBACK = """
import os, threading, time
from uring.utils.runtime.threaded import process_loop, run, ThreadedRuntime

began, ended = threading.Event(), threading.Event()

def callback():
    began.set()
    time.sleep(0.2)
    ended.set()

loop = process_loop()
loop.call(lambda: loop.call_later(0, callback))
began.wait()
if not (pid := os.fork()):
    os._exit(not ended.is_set())
assert os.waitpid(pid, 0)[1] == 0, "the child has inherited an unfinished callback"
run(ThreadedRuntime().sleep(0.01))
"""

GEVENT = f"""
import gevent.monkey
gevent.monkey.patch_all(thread=False)
import threading
from uring.utils.runtime import thread_pool

thread_pool.IDLE_SECONDS = {TEST_SECONDS}
pool = thread_pool.ReusedThreads(lambda run: threading.Thread(target=run, daemon=True).start())
for _ in range(5):
    done = threading.Event()
    pool.run(done.set)
    assert done.wait({WAIT_SECONDS}), "the idle thread did not wake up"
    gevent.monkey.get_original("time", "sleep")(0.05)
"""


@slow
class HostProgramTests(SynchronousTestCase):
    def check(self, program):
        done = subprocess.run(
            [sys.executable, "-c", program], capture_output=True, timeout=WAIT_SECONDS
        )
        self.assertEqual(done.returncode, 0, (done.stdout + done.stderr).decode())

    def test_a_blocking_listeners_child_inherits_no_socket(self):
        imports = "from uring.utils.runtime.threaded import ThreadedRuntime, run"
        self.check(f"{FORK}{imports}; run(main(ThreadedRuntime()))")

    def test_a_fork_waits_for_the_loops_callback_and_the_loop_continues(self):
        self.check(FORK_DURING_CALLBACK)

    def test_an_asyncio_listeners_child_inherits_no_socket(self):
        imports = "import asyncio; from uring.utils.runtime.asyncio import AsyncioRuntime"
        self.check(f"{FORK}{imports}; asyncio.run(main(AsyncioRuntime()))")

    def test_a_uvloop_listeners_child_inherits_no_socket(self):
        if not find_spec("uvloop"):
            raise SkipTest("uvloop is not installed")
        imports = "import uvloop; from uring.utils.runtime.asyncio import AsyncioRuntime"
        self.check(f"{FORK}{imports}; uvloop.run(main(AsyncioRuntime()))")

    def test_a_twisted_listeners_child_inherits_no_socket(self):
        imports = "from uring.utils.runtime.twisted import TwistedRuntime"
        imports += "; from twisted.internet.task import react"
        self.check(f"{FORK}{imports}; react(lambda reactor: main(TwistedRuntime(reactor)))")

    def test_an_idle_thread_wakes_immediately_under_gevent_without_threads(self):
        if not find_spec("gevent"):
            raise SkipTest("gevent is not installed")
        self.check(GEVENT)
