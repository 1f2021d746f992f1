"""The REST routes for rate limits."""

import time
from functools import cached_property
from math import ceil

from attrs import define
from twisted.internet.defer import Deferred
from twisted.web.http import Request

from uring.core.rate_limits.errors import RateLimited
from uring.errors import TooManyRequests
from uring.request_handlers.rate_limits import Acquire, Pause, RateLimits
from uring.server.api.rest.base_routes import Routes, as_json, body, refuse, shielded
from uring.server.api.rest.conditional_requests import refuse_call
from uring.server.api.rest.parameters import job_name_in
from uring.utils.runtime.twisted import TwistedRuntime


@define(eq=False, slots=False)
class RateLimitRoutes(Routes):
    app = Routes.app

    @cached_property
    def _rate_limits(self) -> RateLimits:
        runtime = TwistedRuntime(self.reactor)
        runtime.wall_time = time.time  # a node's reactor has a monotonic clock
        return RateLimits(self.engine, runtime)

    @app.route("/rate-limits/<name>/acquire", methods=["POST"])
    async def acquire(self, request: Request, name: str) -> bytes:
        """If the client disconnects, klein cancels the wait, and the call is not counted."""
        # One transaction serves many callers, so it cannot carry their keys.
        refuse_call(request.requestHeaders, "omit it, and expect a retry to count as another call")
        name = job_name_in(request)
        try:
            await self._rate_limits.acquire(name, body(request, Acquire))
        except RateLimited as refusal:
            error = TooManyRequests(str(refusal), ceil(refusal.retry_after))
            return refuse(request, error, retry_in=round(refusal.retry_after, 6))
        return as_json(request, 200, {"name": name})

    @app.route("/rate-limits/<name>/pause", methods=["POST"])
    async def pause_rate_limit(self, request: Request, name: str) -> bytes:
        refuse_call(request.requestHeaders, "omit it, and expect a retry to restart the pause")
        name = job_name_in(request)
        pausing = self._rate_limits.pause(name, body(request, Pause))
        await shielded(Deferred.fromCoroutine(pausing))
        return as_json(request, 200, {"name": name})
