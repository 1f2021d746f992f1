"""One browser for the tests of a process, because starting it costs several seconds."""

from pathlib import Path

from tests.support.browser import Browser
from tests.support.disk import directory_in_memory
from tests.support.leftovers import shared_fixture, shared_marker
from tests.support.parking import park, unpark

_idle = []


@shared_fixture
def _exit_stack(stack):
    return stack


class BrowserLoan:
    """One test's use of the browser.  Raises SkipTest if none is installed."""

    def __init__(self, reactor):
        self._contexts = []
        if _idle:
            self._browser = _idle.pop()
            unpark(self._browser.transport)
        else:
            directory = _exit_stack().enter_context(directory_in_memory())
            # Chromium's crash handlers detach themselves, and exit only with the browser.
            self._browser = Browser(reactor, Path(directory), **shared_marker())

    async def open(self, address):
        """Open a page that shares no cookies, storage or cache with any other."""
        context = await self._browser.command("Target.createBrowserContext")
        self._contexts.append(context)
        return await self._browser.open(address, **context)

    async def give_back(self):
        """Close the pages, and keep the browser for the next test unless that fails."""
        try:
            for context in self._contexts:
                await self._browser.command("Target.disposeBrowserContext", **context)
        except Exception:
            await self._browser.kill()
            raise
        park(self._browser.transport)
        _idle.append(self._browser)
