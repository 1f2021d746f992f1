"""Runs several workers of a SessionRouter in this process."""

from tests.integrations.asgi.support import NAME, RouterTestCase
from tests.support.waiting import WAIT_SECONDS
from uring.client.asyncio import Client
from uring.integrations.asgi import SessionRouter

PAGE = [(b"accept", b"text/html,*/*")]


def cookie_of(response):
    """Return the headers with which a browser continues after ``response``."""
    return [(b"cookie", response.headers[b"set-cookie"].partition(b";")[0])]


class SessionTestCase(RouterTestCase):
    def router(self, app, **options):
        defaults = {"cookie": None if "header" in options else "worker", "timeout": WAIT_SECONDS}
        return SessionRouter(app, NAME, client=Client(self.endpoint), **{**defaults, **options})

    async def pair(self, **options):
        """Return two workers.  The headers ``self.session`` name a session of the first."""
        owner = await self.worker("a", **options)
        other = await self.worker("b", **options)
        self.session = cookie_of(await owner.request("/"))
        return owner, other

    async def workers_of(self, entry, count, method="GET", headers=PAGE):
        """Send parallel requests, and return the names of the workers that answer."""
        requests = [entry.request("/", method, headers=list(headers)) for _ in range(count)]
        return {(await each).text for each in requests}
