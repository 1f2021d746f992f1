"""The client within programs that fork, get signals, or use gevent, uvloop, anyio or etcd."""

from tests.client.host_programs import HostTestCase
from tests.selection import slow
from tests.support.etcd import shared_etcd

EVERYTHING = """
    from uring.client.sync import Client
    with Client(address, timeout=WAIT_SECONDS) as client:
        with client.watch(prefix="k") as watch, client.lock("jobs") as lock:
            assert lock.put("k", b"\\xff") == next(watch).revision
        def use():
            with client, client.lock("jobs"):
                assert client.get("k") == b"\\xff"
        in_child(use)
        jobs = client.partitions("jobs", 1)
        jobs.run(lambda part: (part.put("part", "done"), jobs.stop()))

    import asyncio, uring.client.asyncio
    async def main():
        async with uring.client.asyncio.Client(address, timeout=WAIT_SECONDS) as client:
            async with client.lock("jobs"):
                assert await client.get("part") == "done"
            assert (await client.status())["leader"]
    asyncio.run(main())
    assert not {"twisted.internet.reactor", "autobahn"} & sys.modules.keys()
    assert "twisted" not in sys.modules or address.startswith("etcd://")
"""


@slow
class HostTests(HostTestCase):
    async def test_the_client_works_without_twisted(self):
        await self.check(EVERYTHING)

    async def test_the_client_works_on_etcd(self):
        server = shared_etcd()
        await self.check(EVERYTHING, address=f"etcd://{server.endpoint}/hosts")

    async def test_fork(self):
        """A child holds nothing of its parent, releases nothing, and takes its own locks."""
        await self.check("""
            from uring.client.sync import Client, LockTimeout
            client = Client(address, timeout=WAIT_SECONDS)
            def child():
                assert not lock.is_held and lock.wait_lost()
                lock.__exit__(None, None, None)
                try:
                    client.lock("jobs", wait=0).acquire()
                except LockTimeout:
                    with client.lock("other"):
                        pass
                else:
                    raise AssertionError("two holders")
                client.close()
            with client.lock("jobs") as lock:
                in_child(child)
                lock.put("still", "held")
        """)

    async def test_sigterm(self):
        """It stops the partitions, reaches the former handler, and ends a forked child."""
        await self.check("""
            import multiprocessing
            from uring.client.sync import Client
            codes = []
            def work(part):
                child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[60])
                child.start()
                child.terminate()
                child.join()
                codes.append(child.exitcode)
                os.kill(os.getpid(), signal.SIGTERM)
                part.wait_lost()
            client = Client(address, timeout=WAIT_SECONDS)
            client.partitions("jobs", 1).run(work)
            assert codes == [-signal.SIGTERM], codes
            assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL

            server = lambda *about: codes.append("server")
            signal.signal(signal.SIGTERM, server)
            client.partitions("jobs").run(
                lambda part: (os.kill(os.getpid(), signal.SIGTERM), part.wait_lost())
            )
            assert codes[1:] == ["server"] and signal.getsignal(signal.SIGTERM) is server
        """)

    async def test_sigterm_stops_a_worker_without_interrupting_its_wait(self):
        """The same happens if the signal arrives just before the main thread blocks."""
        await self.check("""
            import threading
            from uring.client.sync import Client
            def signal_own_thread(run):
                while sys._current_frames()[threading.main_thread().ident].f_code.co_name != "wait":
                    time.sleep(0.01)
                signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
            timers = Client(address, timeout=WAIT_SECONDS).timers("signalled")
            timers.set("now", after=0)
            signal.alarm(int(WAIT_SECONDS))
            timers.run(signal_own_thread)
        """)

    async def test_job_is_postponed_while_no_thread_can_start(self):
        await self.check("""
            import logging, threading, traceback
            from uring.client.sync import Client
            logging.disable()
            client = Client(address, timeout=WAIT_SECONDS)
            timers = client.timers("threadless")
            timers.set("now", after=0)
            start = threading.Thread.start
            refusals = [RuntimeError("can't start new thread")] * 2
            def refuse(thread):
                is_for_job = any(it.name == "_start_thread" for it in traceback.extract_stack())
                if refusals and is_for_job:
                    raise refusals.pop()
                start(thread)
            threading.Thread.start = refuse
            attempts = []
            timers.start(lambda run: attempts.append(run.attempt))
            while (timer := timers.get("now")) and not timer.failed:
                time.sleep(0.05)
            assert (timer, attempts, refusals) == (None, [1], []), timer
        """)

    async def test_job_that_returns_just_before_its_worker_is_cancelled_is_done(self):
        """One job returns in each iteration of the event loop, until the others are interrupted."""
        await self.check("""
            import asyncio, logging
            from uring.client.asyncio import Client
            logging.disable()
            async def main():
                started, returned, go = [], set(), asyncio.Event()
                async def job(run):
                    started.append(run.timer)
                    if len(started) == 20:
                        go.set()
                        worker.cancel()
                    await go.wait()
                    for _ in range(int(run.timer)):
                        await asyncio.sleep(0)
                    returned.add(run.timer)
                async with Client(address, timeout=WAIT_SECONDS) as client:
                    timers = client.timers("cancelled", ttl=60)
                    await timers.set_many({str(it): {"after": 0} for it in range(20)})
                    worker = asyncio.create_task(timers.run(job, concurrency=20))
                    await asyncio.wait([worker])
                    while (await client.page("timers/cancelled/run/")).items:
                        await asyncio.sleep(0.05)
                    left = {each.name for each in await timers.list()}
                    assert returned and left == set(started) - returned, (left, returned)
            asyncio.run(main())
        """)

    async def test_interrupted(self):
        """Ctrl-C ends the wait for a lock, and leaves no key."""
        await self.check("""
            import threading
            from uring.client.sync import Client
            client = Client(address, timeout=WAIT_SECONDS)
            def interrupt():
                while len(client.page("jobs/").items) < 2:
                    time.sleep(0.01)
                os.kill(os.getpid(), signal.SIGINT)
            signal.signal(signal.SIGINT, signal.default_int_handler)
            lock = client.lock("jobs")
            lock.acquire()
            threading.Thread(target=interrupt, daemon=True).start()
            try:
                client.lock("jobs").acquire()
            except KeyboardInterrupt:
                pass
            assert [item.key for item in client.keys("jobs/")] == [lock.key]
            lock.release()
        """)

    async def test_interrupted_anywhere(self):
        """An exception of a signal handler, at any point of a call, leaves the client usable,
        and the lock free.  Only the first instructions of ``__exit__`` cannot be protected.
        """
        await self.check("""
            import itertools, warnings
            from uring.client.sync import Client
            warnings.simplefilter("ignore", RuntimeWarning)  # coroutines that were never awaited
            client = Client(address, timeout=WAIT_SECONDS)
            def interrupt(frame, event, argument):
                name = frame.f_code.co_name
                if event == "call" and name not in ("__exit__", "_wait", "remove"):
                    if next(points) == point:
                        raise KeyboardInterrupt
            def take_lock():
                with client.lock("jobs"):
                    pass
            for call in (lambda: client.put("k", "v"), take_lock):
                call()
                for point in itertools.count(1):
                    points = itertools.count(1)
                    try:
                        sys.setprofile(interrupt)
                        call()
                        break
                    except KeyboardInterrupt:
                        pass
                    finally:
                        sys.setprofile(None)
                    assert not client.page("jobs/").items, point
                assert point > 20
        """)

    async def test_gevent(self):
        """As under gunicorn --preload: the client is used, and then a child patches the library."""
        script = """
            from uring.client.sync import Client
            client = Client(address, timeout=WAIT_SECONDS)
            client.put("n", "0")
            def add():
                with client.lock("jobs"):
                    client.put("n", str(int(client.get("n")) + 1))
            def child():
                import gevent.monkey
                gevent.monkey.patch_all(ssl=False)
                gevent.joinall([gevent.spawn(add) for _ in range(20)], raise_error=True)
            in_child(child)
            assert client.get("n") == "20"
        """
        await self.check(script, needs="gevent")

    async def test_uvloop_and_closed_connection(self):
        """A write after the end of a connection is dropped, as in asyncio's own loop."""
        script = """
            import asyncio, socket, uvloop
            from uring.utils.runtime.asyncio import AsyncioRuntime
            async def main():
                lost = asyncio.get_running_loop().create_future()
                class Receiver:
                    connection_lost = lost.set_result
                with socket.create_server(("127.0.0.1", 0)) as server:
                    endpoint = f"127.0.0.1:{server.getsockname()[1]}"
                    network = AsyncioRuntime().network(None)
                    stream = await network.connect(endpoint, Receiver, WAIT_SECONDS)
                    server.accept()[0].close()
                await lost
                stream.write(b"late")
            uvloop.run(main())
        """
        await self.check(script, needs="uvloop")

    async def test_gevent_without_threads(self):
        """Greenlets can wait for each other's locks, and real threads work beside them."""
        script = """
            import gevent.monkey
            gevent.monkey.patch_all(thread=False)
            import logging.handlers, threading
            from uring.client.sync import Client
            logging.getLogger().addHandler(log := logging.handlers.BufferingHandler(10))
            client = Client(address, timeout=WAIT_SECONDS)
            client.put("n", "0")
            def add():
                with client.lock("jobs"):
                    number = int(client.get("n"))
                    gevent.sleep(0.01)
                    client.put("n", str(number + 1))
            thread = threading.Thread(target=add)
            thread.start()
            gevent.joinall([gevent.spawn(add) for _ in range(5)], raise_error=True)
            thread.join()
            assert client.get("n") == "6"
            jobs = client.partitions("jobs", 1)
            jobs.run(lambda part: (part.put("part", "done"), jobs.stop()))
            assert ["no witness" in each.getMessage() for each in log.buffer] == [True]
            client.close()
        """
        await self.check(script, needs="gevent")

    async def test_frozen_time(self):
        """Leases are renewed and timeouts end, also if the client is imported meanwhile."""
        script = """
            import asyncio, datetime, threading, freezegun, time_machine
            def blocking(name):
                from uring.client.sync import Client, LockTimeout
                with Client(address, timeout=WAIT_SECONDS) as client, client.lock(name, ttl=3):
                    try:
                        Client(address).lock(name, wait=4).acquire()
                    except LockTimeout:
                        return
                    raise AssertionError("two holders")
            async def in_loop(name):
                from uring.client.asyncio import Client
                client = Client(address, timeout=WAIT_SECONDS)
                async with client, client.lock(name, ttl=3):
                    await asyncio.to_thread(blocking, name + "-blocking")
            with freezegun.freeze_time("2030-01-01"):
                asyncio.run(in_loop("freezegun"))
            with time_machine.travel(datetime.date(2001, 1, 1), tick=False):
                asyncio.run(in_loop("time-machine"))
        """
        await self.check(script, needs="freezegun")

    async def test_witness_of_other_pythons(self):
        """It works from a zip archive, and without the functions that conda's Python lacks."""
        await self.check("""
            import importlib.util, pathlib, subprocess, tempfile, zipfile
            HOLDER = '''
            import os, signal, sys
            vars(os).pop("pidfd_open", None), vars(os).pop("memfd_create", None)
            import uring.client.sync
            assert ".pyz" in uring.__file__
            with uring.client.sync.Client(sys.argv[1]).lock("zipped", ttl=600, witness=True):
                os.kill(os.getpid(), signal.SIGKILL)
            '''
            package = pathlib.Path(importlib.util.find_spec("uring").origin).parent
            with tempfile.TemporaryDirectory() as folder:
                with zipfile.ZipFile(f"{folder}/app.pyz", "w") as archive:
                    archive.writestr("__main__.py", HOLDER)
                    for path in package.rglob("*.py"):
                        archive.write(path, path.relative_to(package.parent))
                holder = subprocess.run([sys.executable, "app.pyz", address], cwd=folder)
                assert holder.returncode == -signal.SIGKILL
                from uring.client.sync import Client
                with Client(address).lock("zipped", wait=WAIT_SECONDS):
                    pass
        """)

    async def test_uvloop_and_anyio(self):
        """A cancelled scope waits for the thread of a holder, and then releases the lock."""
        script = """
            import anyio, importlib.util
            from uring.client.asyncio import Client
            client, steps = Client(address, timeout=WAIT_SECONDS), []
            def job(scope, loop):
                loop.call_soon_threadsafe(scope.cancel)
                time.sleep(0.2)
                steps.append("ended")
            async def main():
                import asyncio
                with anyio.CancelScope() as scope:
                    async with client.lock("jobs") as lock:
                        await lock.to_thread(job, scope, asyncio.get_running_loop())
                assert scope.cancelled_caught and steps.pop() == "ended"
                assert not (await client.page("jobs/")).items
            anyio.run(main)
            has_uvloop = bool(importlib.util.find_spec("uvloop"))
            anyio.run(main, backend_options={"use_uvloop": has_uvloop})
        """
        await self.check(script, needs="anyio")

    async def test_lost_during_blocking_code(self):
        """The end of a block or of run() reports a loss that no timer has noticed yet."""
        await self.check("""
            import asyncio
            from uring.client.asyncio import Client, LockLost
            async def block():
                time.sleep(2)
            async def with_block(lock):
                await block()
            async def main():
                for use in (with_block, lambda lock: lock.run(block())):
                    try:
                        client = Client(address, timeout=WAIT_SECONDS)
                        async with client.lock("jobs", ttl=2) as lock:
                            await use(lock)
                    except LockLost:
                        continue
                    raise AssertionError("not reported")
            asyncio.run(main())
        """)
