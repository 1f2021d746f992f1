"""Callers that share a rate limit, on a simulated clock."""

from twisted.internet.defer import CancelledError, Deferred

from tests.client.jobs.timer_support import TimersTestCase


class RateLimitTestCase(TimersTestCase):
    def setUp(self):
        super().setUp()
        self.grants = []

    def limit(self, rate=1, burst=1, **options):
        return self.process(**options).client.rate_limit("api", rate, burst=burst)

    def ask(self, limit, **options):
        asking = Deferred.fromCoroutine(limit.acquire(**options))
        return asking.addCallback(lambda _: self.grants.append(self.clock.seconds()))

    def keep_calling(self, limit, counts, name, cost=1):
        async def call():
            while True:
                await limit.acquire(cost)
                counts[name] += 1

        Deferred.fromCoroutine(call())

    def rounded(self):
        return [round(each, 1) for each in self.grants]

    def most_within(self, seconds):
        grants = self.grants
        return max(sum(start <= each < start + seconds for each in grants) for start in grants)


def abandon(asking):
    asking.addErrback(lambda failure: failure.trap(CancelledError)).cancel()
