"""Concurrency keys, ``per_key`` and ``rate_limit``: the seed's choices, and their guarantees."""

import json
from collections import Counter, defaultdict

from tests.long.sim.jobs.timer_model import PREFIX

KEYS = ("a", "a/b", "a%2Fb")
"""Their escaped forms must not be confused."""
LATE_SECONDS = 0.75
"""A grant can be returned 0.5 s after its slot, and be used 0.25 s after that."""
CALM_RATE = 100


class KeyLimits:
    def __init__(self, workload):
        random = workload.world.random("key limits")
        self.keys = random.choice(((None,), (None,), KEYS[:1], KEYS, (None, *KEYS[:2])))
        self.per_keys = random.choice(((1,), (1,), (2,), (1, 2), (None,)))
        """Each process takes one of these."""
        self.rate = random.choice((None, None, None, None, 0.01, 2, 4))
        self.burst = random.choice((1, 2))
        self.is_shared = random.random() < 0.5
        self.is_object = self.is_shared and (self.rate or 0) > 1 and random.random() < 0.6
        """Whether workers get the limit itself, and not a function."""
        self._objects = []
        self._kept_grants = Counter()
        """For each process, the grants that it has received and not refunded."""
        self._won_claims = Counter()
        self._attempts = Counter()
        self._workload = workload
        self._world = workload.world
        self._claims = defaultdict(list)
        self._written = {}
        self._claimed = set()
        self._claim_at = {}

    def worker_options(self, process):
        def rate_limit(key):
            if self._world.faults.active and process.random.random() < 0.03:
                raise LookupError
            return self._limit(process, key)

        per_key = process.random.choice(self.per_keys)
        if self.is_object:
            self._objects.append(self._limit(process, None))
            return {"per_key": per_key, "rate_limit": self._objects[-1]}
        return {"per_key": per_key, "rate_limit": self.rate and rate_limit}

    def _limit(self, process, key):
        """Return a rate limit whose grants and refunds are counted."""

        async def counted_acquire(cost, wait):
            slot = await acquire(cost, wait)
            self._kept_grants[process] += 1
            return slot

        def counted_refund(slot):
            self._kept_grants[process] -= 1
            refund(slot)

        rate = self.rate if self._world.faults.active else CALM_RATE
        limit = process.client.rate_limit(self._limit_of(key), rate=rate, burst=self.burst)
        acquire = limit._acquire
        refund = limit._refund
        limit._acquire = counted_acquire
        limit._refund = counted_refund
        return limit

    def raise_rate(self):
        """Let recurring timers catch up after the faults, as a function does by itself."""
        for limit in self._objects:
            limit._interval = 1 / CALM_RATE

    def wasted_grants(self):
        """Return the number of grants that each process has neither used nor refunded."""
        wasted = self._kept_grants - self._won_claims
        return {each.name: wasted[each] for each in self._world.processes() if wasted[each]}

    def _check_grant(self, process):
        self._attempts[process] += 1
        has_grant = not self.rate or self._attempts[process] <= self._kept_grants[process]
        self._workload.require(has_grant, f"{process.name} has more attempts than grants")

    def _limit_of(self, key):
        return "crm" if self.is_shared else f"crm/{key}"

    def begin(self, process, attempt):
        """Check a run's grant and key, and the number of runs that are held with it."""
        self._check_grant(process)
        model = self._workload.model
        run = attempt.run
        self._check_rate(self._claim_at[run.key, run.token])
        key = run.concurrency_key
        versions = [it.version for it in model.states_since(run.timer, run.token)]
        keys = [it.concurrency_key for it in model.calls[run.timer] if it.version in versions]
        self._workload.require(key in keys, f"{run.timer} runs with the key {key}, not {keys}")
        if key is None or None in self.per_keys:
            return
        self._workload.count("keyed runs")
        held = [
            each.run.timer
            for attempts in model.attempts.values()
            for each in attempts.all
            if each.run.concurrency_key == key and attempts.is_held(each)
        ]
        self._workload.require(len(held) <= max(self.per_keys), f"{key} is held by {held}")

    def changed(self, revision, values):
        for key, value in values.items():
            if key.startswith(f"{PREFIX}keyed/due/"):
                if value is not None:
                    self._written[key] = revision
                elif self._is_claimed(key, values):
                    self._check_order(key)
            elif key.startswith(f"{PREFIX}run/") and value is not None:
                claim = json.loads(value)
                self._check_claims(claim.get("concurrency_key"))
                if (identity := (claim["lease"], claim["number"])) not in self._claimed:
                    self._claimed.add(identity)
                    self._count_claim(claim)
                    self._claim_at[key, revision] = claim

    def _count_claim(self, claim):
        for process in self._world.processes():
            self._won_claims[process] += claim["lease"] in process.leases()

    def _check_claims(self, concurrency_key):
        """Short jobs rarely overlap, although their claims do."""
        if concurrency_key is None or None in self.per_keys:
            return
        claims = [
            key
            for key, value in self._world.values.items()
            if key.startswith(f"{PREFIX}run/")
            and json.loads(value).get("concurrency_key") == concurrency_key
        ]
        is_within = len(claims) <= max(self.per_keys)
        self._workload.require(is_within, f"{concurrency_key} has the claims {claims}")

    def _is_claimed(self, entry, values):
        return values.get(f"{PREFIX}run/{entry.rpartition('/')[2]}") is not None

    def _check_order(self, entry):
        """A worker that knows an entry also knows those that were written before it."""
        if self.per_keys != (1,):
            return
        prefix = entry.rsplit("/", 2)[0] + "/"
        for other in self._world.values:
            is_earlier = other.startswith(prefix) and other < entry
            if is_earlier and self._written.get(other, self._written[entry]) < self._written[entry]:
                name = other.rpartition("/")[2]
                is_running = f"{PREFIX}run/{name}" in self._world.values
                self._workload.require(is_running, f"{entry} is claimed before {other}")

    def _check_rate(self, claim):
        """Only claims whose jobs start count, because the others return their grants."""
        if not self.rate or not self._world.faults.active:
            return
        self._workload.count("granted claims")
        times = self._claims[self._limit_of(claim.get("concurrency_key"))]
        times.append(claim["started"] / 1000)
        times.sort()
        for count, time in enumerate(reversed(times), 1):
            allowed = self.burst + (times[-1] - time + LATE_SECONDS) * self.rate
            self._workload.require(count <= allowed, f"{count} claims in {times[-1] - time:.3f} s")
