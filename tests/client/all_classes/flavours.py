"""The three classes of the client behind one blocking interface, for a thread of a test."""

import asyncio
import inspect
import threading

from twisted.internet.defer import Deferred
from twisted.internet.threads import blockingCallFromThread

import uring.client
import uring.client.asyncio
import uring.client.sync


class Sync:
    def client(self, *endpoints, **options):
        return uring.client.sync.Client(*endpoints, **options)

    def work(self, function):
        """Return the work for ``run`` that calls a blocking function of the test."""
        return function

    def close(self):
        pass


class InLoop:
    """Runs each call in an event loop, and waits for it."""

    def client(self, *endpoints, **options):
        return self.call(self.module.Client, *endpoints, **options)

    def work(self, function):
        return lambda held: held.to_thread(function, self.wrap(held))

    def call(self, function, /, *args, **options):
        async def call():
            result = function(*args, **options)
            return await result if inspect.isawaitable(result) else result

        return self.wrap(self.wait(call()))

    def wrap(self, value):
        if isinstance(value, list):
            return [self.wrap(each) for each in value]
        module = type(value).__module__
        is_own = module.startswith(("uring.client", "contextlib")) or inspect.isasyncgen(value)
        waits = hasattr(value, "__anext__") or any(
            inspect.iscoroutinefunction(member)
            for kind in type(value).__mro__
            for member in vars(kind).values()
        )
        return Blocking(self, value) if is_own and waits else value

    def close(self):
        pass


class Asyncio(InLoop):
    module = uring.client.asyncio

    def __init__(self):
        started = threading.Event()

        async def main():
            self._loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
            started.set()
            await self._stop.wait()

        self._thread = threading.Thread(target=asyncio.run, args=(main(),), daemon=True)
        self._thread.start()
        started.wait()

    def wait(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def close(self):
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()


class Twisted(InLoop):
    module = uring.client

    def wait(self, coroutine):
        from twisted.internet import reactor

        return blockingCallFromThread(reactor, Deferred.fromCoroutine, coroutine)


class Blocking:
    """An object of a client for asyncio or Twisted, whose methods block."""

    def __init__(self, flavour, wrapped):
        self._flavour, self._wrapped = flavour, wrapped

    def __getattr__(self, name):
        if inspect.isroutine(getattr(type(self._wrapped), name, None)):
            method = getattr(self._wrapped, name)
            return lambda *args, **options: self._flavour.call(method, *args, **options)
        return self._flavour.call(getattr, self._wrapped, name)

    def __enter__(self):
        return self._flavour.call(self._wrapped.__aenter__)

    def __exit__(self, *raised):
        return self._flavour.call(self._wrapped.__aexit__, *raised)

    def __iter__(self):
        self._flavour.call(self._wrapped.__aiter__)
        return self

    def __next__(self):
        item = self._flavour.call(anext, self._wrapped, self)
        if item is self:
            raise StopIteration
        return item


FLAVOURS = (Sync, Asyncio, Twisted)
