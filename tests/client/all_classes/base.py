"""Turns a class of blocking tests into one test case for each class of the client."""

import functools
import sys
import threading
from concurrent.futures import Future
from contextlib import ExitStack
from zlib import crc32

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from tests.client.all_classes.flavours import FLAVOURS
from tests.client.all_classes.relay import NO_WEBSOCKET, SHARED, Relay
from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until


class BlockingTestCase(ProcessTestCase):
    """Runs each test in a thread.  ``self.client`` reaches ``self.node`` through ``self.relay``."""

    mode = SHARED
    wait_until = staticmethod(wait_until)

    async def run_blocking(self, test):
        self.node = await self.start_node()
        ended = Deferred()

        def run():
            try:
                with ExitStack() as self.stack:
                    self.flavour = self.make_flavour()
                    self.stack.callback(self.flavour.close)
                    self.prepare()
                    result = test(self)
            except BaseException:
                result = Failure()
            self.reactor.callFromThread(ended.callback, result)

        threading.Thread(target=run, daemon=True).start()
        await ended

    async def start_node(self):
        return (await self.shared(1)).servers[0].address

    def prepare(self):
        self.relay = self.new_relay()
        self.client = self.new_client(self.relay.address)

    def new_relay(self):
        relay = Relay(self.node, self.mode)
        self.stack.callback(relay.close)
        return relay

    def new_client(self, *endpoints, **options):
        """Return a client, by default of the node itself, that is closed after the test."""
        options.setdefault("timeout", WAIT_SECONDS)
        return self.stack.enter_context(self.flavour.client(*endpoints or [self.node], **options))

    def in_thread(self, function, *args):
        """Return the future of a call in another thread."""
        future = Future()

        def run():
            try:
                future.set_result(function(*args))
            except BaseException as error:
                future.set_exception(error)

        threading.Thread(target=run, daemon=True).start()
        return future

    def keys(self, prefix=""):
        return [item.key for item in self.client.keys(prefix)]


def _in_thread(test):
    @functools.wraps(test)
    async def run(self):
        await self.run_blocking(test)

    return run


def for_all_classes(*, fallbacks=False, base=BlockingTestCase, flavours=FLAVOURS):
    """Add test cases to the module of the decorated class, which has blocking tests.

    With ``fallbacks``, the tests also run without WebSockets.
    A test is quick with at most one class of the client, which its name determines.
    """

    def add_cases(tests):
        names = [name for name in dir(tests) if name.startswith("test_")]
        for flavour in flavours:
            methods = {name: _in_thread(getattr(tests, name)) for name in names}
            for name, method in methods.items():
                if flavour is not flavours[crc32(name.encode()) % len(flavours)]:
                    slow(method)
            for mode in (SHARED, NO_WEBSOCKET) if fallbacks else (SHARED,):
                name = flavour.__name__ + (mode if mode != SHARED else "") + tests.__name__
                more = {"make_flavour": flavour, "mode": mode, "__module__": tests.__module__}
                case = type(name, (tests, base), methods | more)
                setattr(sys.modules[tests.__module__], name, case if mode == SHARED else slow(case))
        return tests

    return add_cases
