"""Lets a claim or a release take effect never, once or twice, and at any later time.

The faults of sockets rarely get this far, because the client retries and the nodes recognize
duplicates.  But the router must not rely on either: a call can time out, and etcd recognizes none.
"""

from contextlib import suppress

from uring.errors import OutcomeUnknown, UringError

LATE_SECONDS = 1.5


class UnreliableTransactions:
    """Replaces the ``txn`` method of a worker's calls."""

    def __init__(self, process, txn):
        self._process = process
        self._txn = txn
        self._cluster = process.client._context.transport.cluster

    async def __call__(self, *arguments, **options):
        if not arguments:  # the worker's registration
            return await self._txn(**options)
        process = self._process
        strikes = process.world.worker_faults.strikes
        if strikes("lost request"):
            await self._time_out()
        if strikes("late request"):
            process.spawn(self._send_later(arguments))
            await self._time_out()
        if strikes("replayed request"):
            process.spawn(self._send_later(arguments))
        done = await self._txn(*arguments)
        if strikes("unknown outcome"):
            await self._time_out()
        if strikes("stale reply"):
            await process.sleep(process.random.uniform(0.0, process.ttl))
        elif strikes("fault at reply"):
            process.world.worker_faults.hit(process)
            await process.sleep(0.001)
        return done

    async def _time_out(self):
        await self._process.sleep(self._process.random.uniform(0.0, 0.2))
        raise OutcomeUnknown("no node responded")

    async def _send_later(self, arguments):
        generation = self._cluster.generation
        await self._process.sleep(self._process.random.uniform(0.0, LATE_SECONDS))
        # A request names its cluster, so another one refuses it.
        if self._cluster.generation == generation and not self._process.is_closed:
            with suppress(UringError):
                await self._txn(*arguments)
