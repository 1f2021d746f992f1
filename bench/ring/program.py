"""A ring's worker: ``python -m bench.ring.program LIBRARY ENDPOINTS RING DIRECTORY``.

Each line of the standard input calls a method of :class:`Service`, and gets one line in response.
Both are JSON.  The directory's name is also the worker's name.
"""

import asyncio
import json
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress
from pathlib import Path
from typing import Any

from bench.ring.storage import AsyncRows, Rows
from uring.client.asyncio import Client as AsyncClient
from uring.client.sync import Client, NotOwner

LOOKUP_KEYS = [f"key-{number}" for number in range(20_000)]
LOOKUP_REPEATS = 5
CROWD_SECONDS = 300.0
"""The TTL and timeout of workers that share a process, and so delay each other."""


class Service:
    def __init__(self, directory: Path) -> None:
        self.rows = Rows()
        self.options: dict[str, Any] = {"worker": directory.name, "directory": directory}

    def fill(self, vnodes: int, count: int) -> None:
        self.rows.fill(vnodes, count)

    def count(self) -> int:
        return self.rows.count()

    def cpu_seconds(self) -> float:
        return time.process_time()

    def join(self) -> None:
        raise NotImplementedError

    def request(self, vnode: int) -> None:
        """Serve a request for a vnode, or find out where to redirect it."""
        raise NotImplementedError

    def serve_each(self, keys: Sequence[str]) -> None:
        raise NotImplementedError

    def look_up_each(self, keys: Sequence[str]) -> None:
        raise NotImplementedError

    def time_lookups(self) -> dict[str, float]:
        """Return the seconds for one call of ``serving``, of ``owner``, and of uhashring."""
        from uhashring import HashRing

        peer = HashRing(nodes=["a", "b"])

        def ask_peer(keys: Sequence[str]) -> None:
            for key in keys:
                peer.get_node(key)

        loops = {"serving": self.serve_each, "owner": self.look_up_each, "uhashring": ask_peer}
        runs = [{name: _time(loop) for name, loop in loops.items()} for _ in range(LOOKUP_REPEATS)]
        return {name: min(run[name] for run in runs) for name in loops}


def _time(loop: Callable[[Sequence[str]], None]) -> float:
    began = time.process_time()
    loop(LOOKUP_KEYS)
    return (time.process_time() - began) / len(LOOKUP_KEYS)


class BlockingService(Service):
    def __init__(self, endpoints: str, ring: str, directory: Path) -> None:
        super().__init__(directory)
        self._stack = ExitStack()
        self._ring = Client(endpoints).ring(ring)
        self._ring.read_size()

    def join(self) -> None:
        self._worker = self._stack.enter_context(self._ring.join(self.rows, **self.options))

    def request(self, vnode: int) -> None:
        with suppress(NotOwner), self._worker.serving(vnode=vnode):
            pass

    def serve_each(self, keys: Sequence[str]) -> None:
        worker = self._worker
        for key in keys:
            with worker.serving(key):
                pass

    def look_up_each(self, keys: Sequence[str]) -> None:
        ring = self._ring
        for key in keys:
            ring.owner(key)


class AsyncioService(Service):
    """Runs each call in the event loop in which the data moves."""

    def __init__(self, endpoints: str, ring: str, directory: Path) -> None:
        super().__init__(directory)
        self._stack = AsyncExitStack()
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        self._endpoints = endpoints
        self._ring = AsyncClient(endpoints).ring(ring)
        self._run(self._ring.read_size())

    def _run(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def join(self) -> None:
        worker = self._ring.join(AsyncRows(self.rows), **self.options)
        self._worker = self._run(self._stack.enter_async_context(worker))

    def stop(self) -> None:
        self._run(self._stack.aclose())

    def join_many(self, count: int) -> None:
        """Run ``count`` empty workers.  Each has its own client, as a separate process would."""

        async def join(number: int) -> None:
            name = f"{self.options['worker']}-{number}"
            ring = AsyncClient(self._endpoints, timeout=CROWD_SECONDS).ring(self._ring.name)
            directory = self.options["directory"] / name
            worker = ring.join(
                AsyncRows(Rows()), worker=name, directory=directory, ttl=CROWD_SECONDS
            )
            await self._stack.enter_async_context(worker)

        async def join_all() -> None:
            await asyncio.gather(*map(join, range(count)))

        self._run(join_all())

    def request(self, vnode: int) -> None:
        async def serve() -> None:
            with suppress(NotOwner):
                async with self._worker.serving(vnode=vnode):
                    pass

        self._run(serve())

    def serve_each(self, keys: Sequence[str]) -> None:
        async def serve(worker: Any) -> None:
            for key in keys:
                async with worker.serving(key):
                    pass

        self._run(serve(self._worker))

    def look_up_each(self, keys: Sequence[str]) -> None:
        async def look_up(ring: Any) -> None:
            for key in keys:
                await ring.owner(key)

        self._run(look_up(self._ring))


SERVICES = {"asyncio": AsyncioService, "sync": BlockingService}


def main(library: str, endpoints: str, ring: str, directory: str) -> None:
    service = SERVICES[library](endpoints, ring, Path(directory))
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(service, method)(*arguments)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
