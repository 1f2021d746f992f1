"""Schedules and timers under random faults and skewed clocks.

``JOB_SEEDS=100 bin/test tests.client.jobs.test_job_faults`` tries more seeds.
"""

import contextlib
import os
from collections import defaultdict
from itertools import pairwise
from random import Random

from twisted.internet.defer import CancelledError, Deferred

from tests.client.jobs.fleet import FleetTestCase, Unusual
from tests.selection import slow
from uring.client import compare, put_op
from uring.client.jobs.schedules import runner
from uring.errors import UringError

SCHEDULES, EVERY, TTL, SKEW = ("a", "b", "c"), 2, 2, 0.4
FAULT_SECONDS, CALM_SECONDS = 40, 400


@slow
class FaultTests(FleetTestCase):
    """Each job stores its effect, unless that exists, before it ends in any way."""

    def check(self, seed):
        self.clock.run_for(1)  # no clock is before 1970
        self.claims_early = seed % 2 == 1
        if self.claims_early:
            self.patch(runner, "FEW_SCHEDULES", 0)
        self.random, self.is_calm = Random(seed), False
        self.effects, self.faults = defaultdict(int), []
        self.timers = self.admin.client.timers("set")
        self.wanted, self.ended = {}, {}
        """By the number of a timer: its due time, and when it was cancelled or replaced."""
        self.numbers = {}
        for _ in range(FAULT_SECONDS * 2):
            self.restart()
            self.change_timer()
            self.harm(self.random.choice(self.running()))
            self.clock.run_for(self.random.uniform(0.1, 0.9))
        self.is_calm, end = True, self.clock.seconds()
        for _ in range(CALM_SECONDS // 5):
            self.restart()
            self.clock.run_for(5)
            has_caught_up = all(max(self.dues(it), default=0) > end + 6 for it in SCHEDULES)
            if has_caught_up and not self.done(self.timers.list()):
                break
        self.verify(end)

    def verify(self, end):
        self.assertEqual(self.faults, [])
        self.assertEqual([it for it in self.keys("timers/") if "/worker/" not in it], [])
        self.assertEqual(set(self.effects.values()), {1})
        stored = set(self.keys("effects/"))
        for name in SCHEDULES:
            dues = sorted(set(self.dues(name)))
            self.assertEqual({b - a for a, b in pairwise(dues)}, {EVERY})
            self.assertGreater(dues[-1], end)
        finished = [it.run for it in self.starts if it.run.due.timestamp() < end or it.run.timer]
        for run in finished:
            if run.data not in self.ended:
                self.assertIn(f"effects/{run.id}", stored, run.title)
        started = {run.data for run in finished}
        self.assertEqual(self.wanted.keys() - self.ended.keys() - started, set())

    # -- processes -------------------------------------------------------------------------------

    def running(self):
        return [each for each in self.processes if not (each.is_dead or each.waiting.called)]

    def restart(self):
        random = self.random
        while len(self.running()) < 3:
            process = self.process(
                skew=random.uniform(-SKEW, SKEW), delay=lambda: random.expovariate(100)
            )
            process.loses_answer = lambda: not self.is_calm and random.random() < 0.03
            client, job = process.client, self.job(process)
            options = {"retries": 20, "time_limit": 3}
            process.services = [client.timers("set", ttl=TTL)]
            process.services[0].start(job, concurrency=3, **options)
            for name in SCHEDULES:
                schedule = client.schedule(name, every=EVERY, missed="all", ttl=TTL, **options)
                schedule.start(job)
                process.services.append(schedule)
            process.waiting = Deferred.fromCoroutine(client.run_schedules())
            process.waiting.addErrback(lambda it: it.trap(CancelledError, SystemExit))

    def harm(self, process):
        random = self.random
        faults = [
            lambda: process.kill(has_witness=random.random() < 0.5),
            lambda: process.pause(random.uniform(0, 2 * TTL)),
            lambda: process.cut_off(random.uniform(0, 2 * TTL)),
            lambda: [each.cut_off(random.uniform(1, 2 * TTL)) for each in self.running()],
            lambda: process.callLater(0, process.waiting.cancel),
            lambda: process.callLater(0, lambda: [each.stop() for each in process.services]),
        ]
        if random.random() < 0.35:
            random.choice(faults)()

    def change_timer(self):
        name, number = f"t{self.random.randrange(8)}", len(self.wanted)
        former = self.numbers.pop(name, None)
        if self.random.random() < 0.2:
            self.done(self.timers.cancel(name))
        else:
            timer = self.done(self.timers.set(name, after=self.random.uniform(0, 2), data=number))
            self.numbers[name], self.wanted[number] = number, timer.due
        if former is not None:
            self.ended[former] = self.done(self.admin.client.page("none")).revision

    # -- the job ---------------------------------------------------------------------------------

    def job(self, process):
        record_start, sleep = super().job(process), process.client._context.runtime.sleep

        async def job(run):
            self.check_start(run, process)
            await record_start(run)
            await sleep(self.random.uniform(0, 0.5))
            key = f"effects/{run.id}"
            try:
                done = await run.txn([compare(key, "created", 0)], [put_op(key, "1")])
            except UringError as error:
                raise OSError from error
            if done.succeeded:
                self.effects[key] += 1
            if not self.is_calm and self.random.random() < 0.25:
                await self.end_badly(process, sleep)

        return job

    async def end_badly(self, process, sleep):
        ending = self.random.choice([OSError, Unusual, SystemExit, CancelledError, "hang", "die"])
        if ending == "die":
            process.kill()
        elif ending != "hang":
            raise ending
        for _ in range(self.random.choice([1, 3])):
            with contextlib.suppress(CancelledError):
                await sleep(4)

    def check_start(self, run, process):
        earlier = [each for each in self.starts if each.run.key == run.key]
        # By a clock that is behind, an early claim seems not to have started, and is taken back.
        may_repeat = self.claims_early and run.timer is None and run.attempt == 1
        rules = {
            "too early": process.now() < run.due.timestamp() - (run.attempt > 1) * 2 * SKEW,
            "claimed after its end": run.token > self.ended.get(run.data, run.token),
            "lower token": any(each.run.token >= run.token for each in earlier),
            "held twice": any(it.run.is_held and not it.process.is_dead for it in earlier),
            "same attempt": not may_repeat
            and any((it.run.id, it.run.attempt) == (run.id, run.attempt) for it in earlier),
        }
        self.faults += [(rule, run.title) for rule, is_broken in rules.items() if is_broken]


def _test(seed):
    def test(self):
        self.check(seed)

    return test


for _seed in range(int(os.environ.get("JOB_SEEDS", "5"))):
    setattr(FaultTests, f"test_seed_{_seed}", _test(_seed))
