"""A program that runs timers within ``per_key`` or a rate limit, and records each attempt.

    python -m bench.timers.tenant_worker 127.0.0.1:8081 SET '{"per_key": 2}'

It answers each line of its input as :mod:`bench.timers.worker` does, but with the attempts that
have finished instead of the delays.  These lines are commands:

    start       run the timers; until then, the worker is only connected
    block       jobs do not end any more
    wake        jobs end again
    rate N      the function for the rate limit returns this rate from now on
"""

import json
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from bench.clients.program import peak_megabytes

BLOCKED_POLL_SECONDS = 0.05
CONNECT_SECONDS = 60


class Options(NamedTuple):
    library: str = "asyncio"
    concurrency: int = 8
    per_key: int | None = None
    rate: float | None = None
    job_seconds: float = 0.05
    per: float = 1
    burst: int = 1
    limit: str = "function"
    """One shared limit as an "object" or from a "function", or each key's "own" limit."""


class Attempt(NamedTuple):
    key: str | None
    number: int
    due: float
    started: float
    finished: float


class Worker:
    def __init__(self, address: str, name: str, options: Options) -> None:
        self.attempts: list[Attempt] = []
        self.is_blocked = False
        self.rate = options.rate
        self.stop: Callable[[], object] = lambda: None
        self.is_connected = threading.Event()
        self.may_start = threading.Event()
        self._endpoints = address.split(",")
        self._name = name
        self._options = options

    def _limits(self, client: Any) -> dict[str, Any]:
        options = self._options

        def rate_limit(key: str | None) -> Any:
            name = f"{self._name}/{key}" if options.limit == "own" else self._name
            return client.rate_limit(name, rate=self.rate, per=options.per, burst=options.burst)

        limits: dict[str, Any] = {"concurrency": options.concurrency, "per_key": options.per_key}
        if self.rate:
            limits["rate_limit"] = rate_limit(None) if options.limit == "object" else rate_limit
        return limits

    def _record(self, run: Any, started: float) -> None:
        due = run.due.timestamp()
        self.attempts.append(Attempt(run.concurrency_key, run.attempt, due, started, time.time()))

    def _wait_for_start(self, stop: Callable[[], object]) -> None:
        self.stop = stop
        self.is_connected.set()
        self.may_start.wait()

    def run_sync(self) -> None:
        from uring.client.sync import Client

        def job(run: Any) -> None:
            started = time.time()
            time.sleep(self._options.job_seconds)
            while self.is_blocked:
                time.sleep(BLOCKED_POLL_SECONDS)
            self._record(run, started)

        with Client(*self._endpoints, timeout=60) as client:
            timers = client.timers(self._name)
            timers.get("connect")
            self._wait_for_start(timers.stop)
            timers.run(job, **self._limits(client))

    def run_asyncio(self) -> None:
        import asyncio

        from uring.client.asyncio import Client

        async def job(run: Any) -> None:
            started = time.time()
            await asyncio.sleep(self._options.job_seconds)
            while self.is_blocked:
                await asyncio.sleep(BLOCKED_POLL_SECONDS)
            self._record(run, started)

        async def work() -> None:
            loop = asyncio.get_running_loop()
            async with Client(*self._endpoints, timeout=60) as client:
                timers = client.timers(self._name)
                await timers.get("connect")
                stop = partial(loop.call_soon_threadsafe, timers.stop)
                await asyncio.to_thread(self._wait_for_start, stop)
                await timers.run(job, **self._limits(client))

        asyncio.run(work())


def main(address: str, name: str, options_json: str) -> None:
    options = Options(**json.loads(options_json))
    worker = Worker(address, name, options)
    run = {"sync": worker.run_sync, "asyncio": worker.run_asyncio}[options.library]
    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    worker.is_connected.wait(CONNECT_SECONDS)
    for line in sys.stdin:
        if not thread.is_alive():
            sys.exit("the worker has failed")
        match line.split():
            case ["start"]:
                worker.may_start.set()
            case ["block" | "wake" as command]:
                worker.is_blocked = command == "block"
            case ["rate", rate]:
                worker.rate = float(rate)
        attempts = worker.attempts[:]
        del worker.attempts[: len(attempts)]
        print(json.dumps([time.process_time(), peak_megabytes(), attempts]), flush=True)
    worker.stop()
    thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
