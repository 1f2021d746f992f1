"""Renews leases for as long as this process needs them, with help from the witness process."""

from bisect import insort
from collections.abc import Callable, Iterator, MutableSequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Literal

from attrs import define, field

from uring.client.leases.abandoned import LeaseCalls
from uring.client.witness.program import BY_WITNESS, BY_WORKER, KILL_AT, MARGIN
from uring.core.recipes.known_cluster import REPLACED
from uring.core.recipes.values import Value
from uring.errors import NotFound, UringError
from uring.utils.runtime.base import Cancellable, Runtime

if TYPE_CHECKING:
    from uring.client.witness.launcher import WatchedLease, Witness

RENEWALS = 3
"""How many times a lease is renewed per TTL.  The lease survives two failed renewals in a row."""
RELEASE_SECONDS = 5.0
"""How long a holder waits for its lease to be revoked.  That then continues in the background."""


@define(eq=False)
class HeldLease:
    """A lease with a TTL of ``ttl`` seconds, which is renewed from :meth:`begin` until :meth:`end`.

    The leader starts the TTL when it processes a grant or renewal, so the lease is certain to be
    valid for ``ttl`` seconds after the request was sent.  If no renewal succeeds within 90% of that
    time, ``on_lost`` is called with the reason.

    If given, the ``witness`` helper process revokes the lease when this process dies.  It
    also renews the lease while the event loop is blocked, for up to ``silent_for`` seconds.  With
    ``on_stuck="kill"``, this process is killed if it is still using the lease when the lease is
    about to expire.
    """

    calls: LeaseCalls
    runtime: Runtime
    ttl: float
    on_lost: Callable[[str], None]
    witness: Witness | None = None
    silent_for: float | None = None
    on_stuck: Literal["kill"] | None = None
    id: int = field(default=0, init=False)
    own_key: tuple[str, Value] | None = field(default=None, init=False)
    """The (key, value) pair that proves this lease is ours, even if a new cluster reuses its ID."""
    is_lost: bool = field(default=False, init=False)
    is_outdated: bool = field(default=False, init=False)
    """Whether the cluster was replaced, so that the tokens taken under this lease mean nothing.

    Such a lease is left to expire.  A restored cluster may have forgotten that its work has moved
    to another process, which needs up to a TTL to notice the restore.
    """
    _times: MutableSequence[float] = field(factory=lambda: [0.0] * 3, init=False)
    """The deadlines shared with the witness; see :data:`uring.client.witness.program.BY_WORKER`."""
    _given_up_at: float = field(default=0.0, init=False)
    _users: int = field(default=0, init=False)
    _is_discarded: bool = field(default=False, init=False)
    _kill_times: list[float] = field(factory=list, init=False)
    _watched: WatchedLease | None = field(default=None, init=False)
    _renewing: Cancellable | None = field(default=None, init=False)
    """The timer for the next renewal, or the task of the renewal that is in flight."""

    @property
    def seconds_left(self) -> float:
        """How much longer the lease is certain to be valid, unless it is revoked.

        This property can be read from any thread, and is accurate even if the event loop is
        blocked.
        """
        times = self._times
        valid_until = times[BY_WORKER]
        # Every request of a ring's worker gets here twice, and max() would double the cost.
        if valid_until and times[BY_WITNESS] > valid_until:
            valid_until = times[BY_WITNESS]
        left = valid_until - self.runtime.seconds()
        return left if left > 0 else 0.0

    @property
    def valid_until(self) -> float:
        """When :attr:`seconds_left` reaches 0, or has reached it.  Any thread can read this."""
        times = self._times
        by_worker = times[BY_WORKER]
        return max(by_worker, times[BY_WITNESS]) if by_worker else self._given_up_at

    async def begin(self, wanted_id: int = 0) -> None:
        """Revoke any abandoned leases, then create this lease and start renewing it.

        Raises UringError if a request fails.
        """
        await self.calls.former.revoke(self.calls)
        sent_at = self.runtime.seconds()
        if wanted_id:
            self.id = await self.calls.grant_as(wanted_id, self.ttl)
        else:
            self.id = await self.calls.grant(self.ttl)
        self.keep(sent_at)

    def keep(self, sent_at: float) -> None:
        """Start renewing the lease :attr:`id`, which was requested at the time ``sent_at``."""
        transport = self.calls._transport
        transport.cluster.followers[self] = None
        self._renewed(sent_at)
        self._renew_after(self.ttl / RENEWALS - (self.runtime.seconds() - sent_at))

    def cluster_replaced(self) -> None:
        self.is_outdated = True
        if self._renewing is not None:
            self._lose(REPLACED)

    async def end(self) -> None:
        """Revoke the lease, which deletes its keys.

        If the request fails or is cancelled, it is retried in the background, and the exception
        propagates.
        """
        self.give_up()
        try:
            if self.id and not self.is_outdated:
                # NotFound means that the lease has expired, or that an earlier attempt revoked it.
                with suppress(NotFound):
                    await self.calls.revoke(self.id)
        except UringError, self.runtime.Cancelled:
            self.discard()
            raise
        finally:
            self.stop()

    def discard(self) -> None:
        """Revoke the lease in the background, as soon as the cluster is reachable.

        Call this only when all work that relies on the lease has finished, or is protected by
        :meth:`add_user`.
        """
        self.stop()
        self._is_discarded = True
        if self.id and not (self._users or self.is_outdated):
            self.calls.former.add(self.calls, self.id, self.own_key)

    def add_user(self) -> None:
        """Prevent :meth:`discard` from revoking the lease until :meth:`remove_user` is called."""
        self._users += 1

    def remove_user(self) -> None:
        self._users -= 1
        if self._is_discarded:
            self.discard()

    def stop(self) -> None:
        """Stop renewing the lease and detach the witness, so that the lease expires."""
        self.give_up()
        watched, self._watched = self._watched, None
        if watched is not None:
            watched.release()
            self._times = [0.0] * 3  # drops the reference to the shared memory

    @contextmanager
    def killed_after(self, seconds: float) -> Iterator[None]:
        """Have the witness kill this process if the block takes longer than ``seconds``."""
        kill_at = self.runtime.seconds() + seconds
        self.move_kill_time(None, kill_at)
        try:
            yield
        finally:
            self.move_kill_time(kill_at, None)

    def move_kill_time(self, old: float | None, new: float | None) -> None:
        """Have the witness kill this process at the time ``new``, instead of ``old``."""
        if old is not None:
            self._kill_times.remove(old)
        if new is not None:
            insort(self._kill_times, new)
        self._set_kill_time()

    def _set_kill_time(self) -> None:
        self._times[KILL_AT] = self._kill_times[0] if self._kill_times else 0.0
        if self._watched is not None:
            self._watched.wake()

    def _renewed(self, sent_at: float) -> None:
        self._times[BY_WORKER] = sent_at + self.ttl * (1 - MARGIN)
        is_watched = self._watched is not None and self._watched.is_connected
        # Register the lease if the witness is not watching it yet, or if the witness was killed.
        if self.witness is not None and not is_watched:
            self._watched = self.witness.watch(
                self.check,
                self._times,
                lease=self.id,
                ttl=self.ttl,
                silent_for=self.silent_for,
                on_stuck=self.on_stuck,
            )
            if self._watched is not None:
                self._times = self._watched.times

    def check(self) -> None:
        """Report the lease as lost if it ran out while the event loop was blocked."""
        if self._renewing is not None and not self.seconds_left:
            self._lose(self._not_renewed)

    def give_up(self) -> None:
        """Stop using and renewing the lease."""
        self._given_up_at = min(self.valid_until, self.runtime.seconds())
        self._times[BY_WORKER] = 0.0
        renewing, self._renewing = self._renewing, None
        if renewing is not None:
            renewing.cancel()

    def _renew_after(self, seconds: float) -> None:
        wait = max(0.0, min(seconds, self.seconds_left))
        self._renewing = self.runtime.call_later(wait, self._start_renewal)

    def _start_renewal(self) -> None:
        timer = self._renewing
        renewal = self.runtime.spawn(self._renew())
        if self._renewing is timer:  # False if the renewal has already finished
            self._renewing = renewal

    async def _renew(self) -> None:
        """Renew the lease once, then schedule the next renewal or report the lease as lost."""
        interval = self.ttl / RENEWALS
        sent_at = self.runtime.seconds()
        reason = ""
        try:
            if not self.seconds_left:
                reason = self._not_renewed
            else:
                await self.runtime.timeout(self.seconds_left, self.calls.keep_alive(self.id))
                # Count the interval from when the request was sent, as the new TTL does.
                interval -= self.runtime.seconds() - sent_at
                # Ignore a renewal that succeeded too late.  Callers may already have seen
                # ``is_held`` as False, and it must not become True again.
                if self.seconds_left:
                    self._renewed(sent_at)
        except NotFound:
            reason = "the lease expired or was revoked"
        except (UringError, TimeoutError) as error:
            self.runtime.log.info("could not renew a lease: {error}", error=error)
            interval /= 4
        except self.runtime.Cancelled:
            raise
        except Exception as error:
            self.runtime.log.failure("stopped renewing a lease after an unexpected error")
            reason = f"renewing it failed: {error}"
        if self._renewing is None:
            return
        if reason:
            self._renewing = None
            self._lose(reason)
        else:
            self._renew_after(interval)

    @property
    def _not_renewed(self) -> str:
        return f"the lease was not renewed for {self.ttl * (1 - MARGIN):g} s"

    def _lose(self, reason: str) -> None:
        # Have the witness kill this process shortly, unless ``end`` or ``stop`` is called first.
        if self.on_stuck == "kill":
            insort(self._kill_times, self.runtime.seconds() + self.ttl * MARGIN / 2)
            self._set_kill_time()
        self.give_up()
        self.is_lost = True
        self.on_lost(reason)
