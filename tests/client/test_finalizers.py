"""The blocking client in finalizers, and at the end of the interpreter."""

import textwrap

from tests.client.host_programs import HostTestCase
from tests.selection import slow
from uring.client import Client

HEAD = """
import atexit, gc, threading
from uring.client.sync import Client
client = Client(address, timeout=WAIT_SECONDS)

class Job:
    def __init__(self, name):
        self.lock = client.lock(name, ttl=600)
        self.lock.acquire()

    def __del__(self):
        self.lock.release()
"""


@slow
class FinalizerTests(HostTestCase):
    async def remaining_keys(self, script):
        """Run a program, and return the keys that it leaves."""
        address = (await self.shared(1)).servers[0].address
        await self.check(HEAD + textwrap.dedent(script), address=address)
        async with Client(address) as client:
            found = (await client.page()).items
        return [each.key for each in found]

    async def test_end_of_interpreter(self):
        """Locks are released, although the background thread no longer runs."""
        script = """
            def rows():
                with client.lock("rows", ttl=600), client.watch():
                    yield
            job, unread = Job("job"), rows()
            next(unread)
            time.sleep(0.1)
        """
        self.assertEqual(await self.remaining_keys(script), [])

    async def test_first_call_at_exit(self):
        """Python 3.12 starts no threads in atexit handlers."""
        script = """
            def refuse(thread):
                raise RuntimeError("can't create new thread at interpreter shutdown")
            atexit.register(client.put, "last", "")
            atexit.register(setattr, threading.Thread, "start", refuse)
        """
        self.assertEqual(await self.remaining_keys(script), ["last"])

    async def test_endless_wait_at_exit(self):
        await self.remaining_keys("""
            class Reader:
                def __init__(self):
                    self.watch = client.watch(prefix="never").__enter__()

                def __del__(self, Error=RuntimeError):
                    try:
                        self.watch.read()
                    except Error:
                        pass
            reader = Reader()
        """)

    async def test_daemon_thread_within_the_client(self):
        """The interpreter stops the thread while it has the mutex of the loop."""
        await self.remaining_keys("""
            from uring.utils.runtime.threaded import process_loop
            job, pause = Job("job"), threading.Event()
            threading.Thread(target=process_loop().call, args=(pause.wait,), daemon=True).start()
            time.sleep(0.2)
        """)

    async def test_collected_in_threads_of_the_client(self):
        """Every collection finalizes a holder, wherever it interrupts the client."""
        script = """
            jobs = [Job(f"job{number}") for number in range(300)]
            def collected(phase, info):
                if jobs and threading.get_ident() != threading.main_thread().ident:
                    jobs.pop()
            gc.callbacks.append(collected)
            gc.set_threshold(1)
            while jobs:
                with Client(address, timeout=WAIT_SECONDS) as other:
                    other.get("a")
            gc.set_threshold(700)
            while list(client.keys()):
                time.sleep(0.05)
        """
        self.assertEqual(await self.remaining_keys(script), [])
