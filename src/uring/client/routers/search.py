"""Decides which worker an entry offers a request to.

Without a cached owner, rendezvous hashing picks the worker to ask first.  Only the key's record
says who owns it, so that worker either claims the key, or names the owner in its refusal.
"""

import hashlib
from collections import OrderedDict
from functools import partial

from uring.client.routers.key_table import STOPPING_SECONDS
from uring.client.routers.membership import Membership
from uring.client.routers.owners import Attempt, Peer
from uring.client.routers.records import NOT_JOINED
from uring.client.routers.refusal import Refusal
from uring.core.recipes.routers import KEYS_MAX
from uring.utils.backoff import backoff_delay

REMEMBERED_MAX = 20_000
"""How many keys' owners an entry caches, unless twice the sum of all workers' ``max_keys`` is more.
A key that has dropped out only costs its next request another lookup."""
PAUSE_SECONDS = 0.02
PAUSE_SECONDS_MAX = 0.5
ALL_STOPPING_SECONDS = 2.0
"""How long a request waits if all workers are stopping.  This is short, because the request keeps
its server from exiting, and a supervisor may start the next server only then."""
_EXTRA_ATTEMPTS = 4
"""How many more attempts than there are workers one search for a key's owner may make."""


def rendezvous_score(key: bytes, lease: int) -> bytes:
    return hashlib.blake2b(key, digest_size=8, salt=lease.to_bytes(8)).digest()


class Search:
    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._runtime = membership.runtime
        self._owners: OrderedDict[str, int] = OrderedDict()
        """The lease of the worker that last took a request for each key."""

    async def route(self, key: str, attempt: Attempt, deadline: float) -> Refusal | None:
        membership = self._membership
        retries = 0
        attended_at = self._runtime.seconds()
        while True:
            refusal = await self._round(key, attempt, deadline)
            if refusal is None or refusal.code in ("failed", "full") or membership.obstacle:
                return refusal
            now = self._runtime.seconds()
            if not self._are_all_stopping():
                attended_at = now
            # The next round can itself wait for a stopping owner.
            give_up_at = min(deadline, attended_at + ALL_STOPPING_SECONDS - STOPPING_SECONDS)
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX)
            if give_up_at - now <= pause:
                return refusal
            await membership.changed.wait(pause)
            retries += 1

    def _are_all_stopping(self) -> bool:
        workers = self._membership.workers.values()
        return bool(workers) and all(it.is_stopping and not it.is_draining for it in workers)

    async def _round(self, key: str, attempt: Attempt, deadline: float) -> Refusal | None:
        """Offer a request to one worker after another.  Return None once one has taken it."""
        membership = self._membership
        workers = membership.workers
        refusals: dict[int, Refusal] = {}
        owner = self._owners.get(key, 0)
        outcome = Refusal("busy", "no worker takes new keys")
        for _ in range(len(workers) + _EXTRA_ATTEMPTS):
            if membership.held is None:
                return NOT_JOINED
            lease = owner if owner in workers else self._propose(key, refusals)
            if not lease:
                # Only if all workers are full is there no point in waiting.
                busy = next((it for it in refusals.values() if it.code != "full"), None)
                return busy or await self._ask_to_evict(key, attempt, refusals, outcome)
            refusal = await self._offer(key, lease, attempt, lease != owner)
            if refusal is None:
                return None
            outcome = refusal
            if self._ends_round(refusal, refusals) or self._runtime.seconds() >= deadline:
                break
            if refusal.code in ("full", "busy"):
                refusals[lease] = refusal
            owner = refusal.owner
        return outcome

    async def _ask_to_evict(
        self, key: str, attempt: Attempt, refusals: dict[int, Refusal], last: Refusal
    ) -> Refusal | None:
        """Offer a request again to the full workers, now letting them end another key for it.

        ``refusals`` has their earlier answers, by lease.  Return ``last`` if all of them stay full.
        """
        for lease, earlier in refusals.items():
            if earlier.can_evict and lease in self._membership.workers:
                refusal = await self._offer(key, lease, attempt, True, may_evict=True)
                if refusal is None or refusal.code != "full":
                    return refusal
        return last

    async def _offer(
        self, key: str, lease: int, attempt: Attempt, may_claim: bool, may_evict: bool = False
    ) -> Refusal | None:
        held = self._membership.held
        if held is None:
            return NOT_JOINED
        worker = self._membership.workers[lease]
        peer = None if lease == held.id else Peer(worker.process, lease, worker.address)
        self._remember(key, lease)
        refusal = await attempt(peer, may_claim, may_evict)
        if refusal is not None and self._owners.get(key) == lease:
            del self._owners[key]
        return refusal

    def _ends_round(self, refusal: Refusal, earlier: dict[int, Refusal]) -> bool:
        if refusal.code == "moved":
            is_refusing = refusal.owner in earlier and earlier[refusal.owner].code == "busy"
            return is_refusing or refusal.owner not in self._membership.workers
        return refusal.code in ("failed", "unavailable")

    def _propose(self, key: str, refusals: dict[int, Refusal]) -> int:
        """Return the lease of the next worker to ask for a key, or 0 if none is left.

        Stopping workers are candidates only if all workers are stopping.
        """
        workers = self._membership.workers
        candidates = [lease for lease, worker in workers.items() if not worker.is_stopping]
        remaining = [lease for lease in candidates or workers if lease not in refusals]
        return max(remaining, key=partial(rendezvous_score, key.encode()), default=0)

    def _count_places(self) -> int:
        return sum(min(each.max_keys, KEYS_MAX) for each in self._membership.workers.values())

    def _remember(self, key: str, lease: int) -> None:
        is_new = key not in self._owners
        self._owners[key] = lease
        self._owners.move_to_end(key)
        if is_new:  # counting takes longer with each worker, so other requests are spared it
            limit = max(REMEMBERED_MAX, 2 * self._count_places())
            while len(self._owners) > limit:
                self._owners.popitem(last=False)
