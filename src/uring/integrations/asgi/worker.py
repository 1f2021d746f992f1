"""A router in one event loop.  It handles each request that has a key, or forwards it."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus

from uring.client.context import Context
from uring.client.routers import links
from uring.client.routers.counting.monitor import Monitor
from uring.client.routers.counting.traffic import Tally
from uring.client.routers.endings import LASTING_SECONDS, LISTENERS, POLL_SECONDS
from uring.client.routers.live_key import LiveKey
from uring.client.routers.owners import Owners, Peer
from uring.client.routers.pools import Pools
from uring.client.routers.refusal import UNREACHABLE, Refusal
from uring.client.routers.secret_keys import reveal
from uring.client.workers.channel import Channel
from uring.core.recipes.rings.state import Parties
from uring.integrations.asgi.call import AppCall
from uring.integrations.asgi.exchange import CLOSING_SECONDS, Exchange, answer
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.inbound import Inbound
from uring.integrations.asgi.interface import Receive, Scope, Send
from uring.integrations.asgi.relay import Relay, forwarded_scope
from uring.utils.runtime.base import Condition, resolve


class AsgiWorker:
    def __init__(self, context: Context, host: Host, owners: Owners) -> None:
        self.owners = owners
        self.host = host
        self.sockets = "" if host.uvicorn is None else host.uvicorn.sockets
        self.is_draining = False
        self._table = owners.table
        self._options = owners.table.shared.options
        self._stop_log = owners.table.shared.stop_log
        self._context = context
        self._pools = Pools(context, owners)
        self.monitor = Monitor(context, owners, self._pools.silent_peers)
        self._clients: dict[Exchange, float] = {}
        """When each exchange with one of this server's own clients began."""
        self._inbound: dict[Inbound, Parties] = {}
        self._is_closing = False
        self._changed = Condition(context.runtime)
        self._ending_clients: asyncio.Task[None] | None = None

    # -- requests ----------------------------------------------------------------------------------

    def handle(
        self, key: str, scope: Scope, receive: Receive, send: Send, tally: Tally
    ) -> Awaitable[None]:
        if key in self._table.keys:
            call = AppCall(scope, receive, send)
            if live := self._table.admit(key, call):
                return self._call_here(call, live, tally)
        return self._route(key, scope, receive, send, tally)

    async def _route(
        self, key: str, scope: Scope, receive: Receive, send: Send, tally: Tally
    ) -> None:
        began = tally.began
        deadline = min(began + self._options.timeout, self._table.shared.stop.deadline_of(began))

        async def attempt(
            peer: Peer | None, may_claim: bool, may_evict: bool = False
        ) -> Refusal | None:
            if peer is None:
                call = AppCall(scope, receive, send)
                call.may_evict = may_evict
                outcome = await self.owners.acquire(key, call, may_claim, deadline)
                if isinstance(outcome, Refusal):
                    return outcome
                await self._call_here(call, outcome, tally)
                return None
            pool = self._pools.of(peer)
            if may_claim and pool.failing_since < math.inf:
                return UNREACHABLE
            link = pool.take_idle() or await pool.open(deadline - self.host.seconds())
            if link is None:
                return pool.refusal
            seconds = deadline - self.host.seconds()
            relay = Relay(scope, receive, send, pool, link)
            relay.tally = tally
            tally.route = "forwarded"
            self._clients[relay] = began
            try:
                forwarded = forwarded_scope(scope)
                request = links.Request(reveal(key), may_claim, seconds, forwarded, may_evict)
                refusal = await relay.run(request, self.host.uvicorn)
            finally:
                del self._clients[relay]
            if refusal is not None:
                tally.route = "failed"
            return refusal

        refusal = await self.owners.route(key, attempt, deadline)
        if refusal is not None:
            tally.route = "unavailable"
            text = f"the request was not executed: {refusal.text}"
            if not self._context.transport.has_reached_cluster:
                text += "; without a cluster, start the server with: uring up -- COMMAND"
            await answer(scope, send, HTTPStatus.SERVICE_UNAVAILABLE, text)

    async def _call_here(self, call: AppCall, live: LiveKey, tally: Tally) -> None:
        """Run the call in its own task, so that the server's cancellation cannot reach it."""
        loop = self.host.loop
        ended: asyncio.Future[BaseException | None] = loop.create_future()
        call.on_end = partial(resolve, ended)
        self.host.note_call(live.key)
        call.tally = tally
        tally.route = tally.local_route
        call.task = loop.create_task(call.run(self.host.app, live))
        self._clients[call] = tally.began
        try:
            if (error := await ended) is not None:
                raise error
            if not call.is_finished:
                await call.break_off(self.host.uvicorn)
        finally:
            del self._clients[call]
            call.interrupt()

    # -- connections -------------------------------------------------------------------------------

    async def probe(self, peer: Peer) -> Refusal | None:
        return await self._pools.of(peer).ping()

    def accept(self, channel: Channel, parties: Parties) -> None:
        link = links.Link(channel, self.owners.patience)
        inbound = Inbound(link, self.host, self.owners)
        self._inbound[inbound] = parties
        link.on_close = partial(self._forget, inbound)
        if self._is_closing:
            inbound.retire()

    def _forget(self, inbound: Inbound) -> None:
        del self._inbound[inbound]
        if not self._inbound:
            self._changed.notify()

    def cut(self, lease: int, is_still_entry: bool = False) -> None:
        self._pools.cut(lease)
        for inbound, parties in list(self._inbound.items()):
            if parties.receiver_lease == lease:
                inbound.retire()
            elif parties.sender_lease == lease and not is_still_entry:
                inbound.retire()  # if that entry still runs, its next request is safe to retry
                inbound.link.abort_when_silent()

    # -- stopping ----------------------------------------------------------------------------------

    @property
    def is_stopping(self) -> bool:
        return self._table.shared.is_stopping

    def has_lasting_relays(self) -> bool:
        """Return whether a stop could cut a socket or a long request of another worker."""
        lasting_since = self.host.seconds() - LASTING_SECONDS
        return any(
            began <= lasting_since or exchange.kind in LISTENERS
            for exchange, began in self._clients.items()
            if isinstance(exchange, Relay)
        )

    def note_drain_end(self, seconds: float) -> None:
        if not self._table.is_idle or self.has_lasting_relays():
            self._stop_log.note_unfinished_drain(seconds)

    def stop(self, is_accepting: Callable[[], bool] = lambda: False) -> None:
        """Begin to end the keys.  The worker remains an entry while its server ``is_accepting``."""
        if self._ending_clients is None:
            self._stop_log.begin()
            self.owners.stop(self.host.seconds() + self._options.shutdown_timeout)
            self._ending_clients = self.host.loop.create_task(self._end_clients(is_accepting))

    async def _end_clients(self, is_accepting: Callable[[], bool]) -> None:
        # The server can still pass on requests, and sockets can still be accepted.
        holds_up_server = self.owners.stopping.holds_up_server
        while True:
            now = self.host.seconds()
            stop = self._table.shared.stop
            is_waiting = not is_accepting()
            for exchange, began in list(self._clients.items()):
                is_late = now >= stop.deadline_of(began)
                if is_late or (is_waiting and holds_up_server(exchange.kind)):
                    self._stop_log.note_cut(exchange, exchange.kind)
                    exchange.interrupt()
            if self._is_closing and not self._clients:
                return
            if self._stop_log.is_wait_unannounced:
                uses = [use.kind for live in self._table.keys.values() for use in live.uses]
                relayed = [each.kind for each in self._clients if isinstance(each, Relay)]
                self._stop_log.announce_wait([*uses, *relayed])
            await asyncio.sleep(POLL_SECONDS)

    async def close(self) -> None:
        self.stop()
        assert self._ending_clients is not None
        try:
            await self.owners.stopping.finish()
            self._is_closing = True
            for inbound in list(self._inbound):
                inbound.retire()
            # An entry closes a connection once it has read the goodbye, and so all before it.
            left = self._table.shared.stop.interrupt_at - self.host.seconds()
            seconds = max(CLOSING_SECONDS, left)
            await self._changed.until(lambda: not self._inbound, seconds)
            await self._ending_clients
        finally:
            self._ending_clients.cancel()
            self._stop_log.close()
            self._pools.close()
            await self.owners.close()
            for inbound in list(self._inbound):
                inbound.link.close()
