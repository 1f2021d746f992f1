"""Every public call of a set of timers, from processes that also run its jobs."""

import json
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Annotated

from msgspec import Meta

from tests.long.sim.jobs.attempts import BEHAVIOURS, OF_CALLBACKS, TROUBLED, choose_options, perform
from tests.long.sim.jobs.give_up_calls import GiveUpCalls
from tests.long.sim.jobs.key_limits import KeyLimits
from tests.long.sim.jobs.shared_limit import SharedLimit
from tests.long.sim.jobs.shutdowns import Shutdowns
from tests.long.sim.jobs.timer_model import PREFIX, TimerModel
from tests.long.sim.jobs.workload import TTL, Workload
from uring.errors import UringError

MODES = (True, True, False, "unless_waiting")
ACTIONS = {
    "set": 8,
    "set_many": 2,
    "cancel": 2,
    "retry": 1,
    "get": 1,
    "list": 0.5,
    "history": 0.5,
    "pause": 0.5,
}
FITTING = Annotated[int, Meta(gt=0)]
"""The workers' ``data_type`` in the runs that also set negative versions."""


class TimerWorkload(Workload):
    is_ordered = False

    def __init__(self, world):
        super().__init__(world)
        self.names = [f"t{number}" for number in range(self.random.choice((2, 4, 12)))]
        self.options = choose_options(self.random)
        self.concurrency = self.random.choice((1, 2, 8))
        self.keep = self.random.choice((None, None, 3))
        self.makes_retries = self.random.random() < 0.4
        self.model = TimerModel(self, self.names, self.options, self.is_ordered)
        self.limits = KeyLimits(self)
        self.tolerates_wrong_clocks = not self.limits.rate
        self.calls = GiveUpCalls(self)
        self.shutdowns = Shutdowns(self)
        self.behaviours = BEHAVIOURS
        if self.calls.is_enabled or self.shutdowns.timeout is not None:
            self.behaviours = TROUBLED
            stricter = ({"retries": 0}, {"retries": 0, "max_attempts": 1}, {"max_attempts": 1}, {})
            self.options |= world.random("stricter options").choice(stricter)
        may_be_unfit = self.calls.is_enabled and not self.has_database
        self._sets_unfit_data = may_be_unfit and world.random("unfit data").random() < 0.4
        self._sets = {}
        self._workers = {}
        self._claims = set()

    def worker_options(self, process):
        limits = self.limits.worker_options(process)
        return {
            "concurrency": self.concurrency,
            "on_give_up": partial(self._on_give_up, process) if self.calls.is_enabled else None,
            "shutdown_timeout": self.shutdowns.timeout,
            **self.options,
            **limits,
        }

    def timers(self, process):
        if process not in self._sets:
            self._sets[process] = process.client.timers("set", ttl=TTL, keep=self.keep)
        return self._sets[process]

    def _worker(self, process):
        if not self._sets_unfit_data:
            return self.timers(process)
        if process not in self._workers:
            options = {"ttl": TTL, "keep": self.keep, "data_type": FITTING}
            self._workers[process] = process.client.timers("set", **options)
        return self._workers[process]

    def changed(self, revision, values):
        self._check_pause(values)
        self.model.changed(revision, values)
        self.limits.changed(revision, values)
        self.calls.changed(revision, values)
        self.shutdowns.changed(revision, values)

    def _check_pause(self, values):
        is_paused = self.world.values.get(f"{PREFIX}paused") is not None
        for key in filter(lambda key: key.startswith(f"{PREFIX}run/"), values):
            if values[key] is None:
                self._claims.discard(key)
            elif key not in self._claims:
                self._claims.add(key)
                self.require(not is_paused, f"{key} is claimed during a pause")

    # -- workers ---------------------------------------------------------------------------------

    async def serve(self, process):
        async def job(run):
            attempt = self.model.begin(process, run)
            self.shutdowns.maybe_stop(attempt)
            if (
                self.world.faults.active
                and abs(process.skew) < 10
                and process.random.random() < 0.1
            ):
                self.count("jobs that set their own timer")
                with suppress(UringError):
                    await self._set(process, run.timer)
            await perform(attempt, self.behaviours)

        await self.run_worker(process, job)

    async def run_worker(self, process, job):
        running = self._worker(process).run(job, **self.worker_options(process))
        await self.shutdowns.watch(process, running)

    async def _on_give_up(self, process, run, error):
        await perform(self.calls.begin(process, run, error), OF_CALLBACKS)

    def stop(self, process):
        self.shutdowns.note_stop(process)
        self._worker(process).stop()

    # -- callers ---------------------------------------------------------------------------------

    async def act(self, process):
        (action,) = process.random.choices(list(ACTIONS), list(ACTIONS.values()))
        self.count(action)
        await getattr(self, f"_{action}")(process, process.random.choice(self.names))

    def new_set(self, process, name, recurs=False):
        """Return a call of ``set``, and its arguments."""
        random = process.random
        replace = random.choice(MODES)
        if recurs or random.random() < 0.25:
            when = {"every": random.choice((1, 1, 2)), "missed": random.choice(("all", "last"))}
            call = self.model.new_call(name, replace, **when)
        else:
            seconds = random.choice((0, 0, random.uniform(0, 2)))
            # A time in the past overtakes waiting timers, so workers disagree on the next one.
            offset = seconds or -random.uniform(0, 5)
            at = datetime.fromtimestamp(process.wall_time() + offset, UTC)
            when = random.choice(({"after": seconds}, {"at": at}))
            call = self.model.new_call(name, replace)
        if self._sets_unfit_data and name == self.names[-1] and random.random() < 0.5:
            call.version = -call.version
            self.model.attempts[name].has_unfit_data = True
        call.concurrency_key = random.choice(self.limits.keys)
        when["concurrency_key"] = call.concurrency_key
        process.note(f"sets {name} to version {call.version}: {when}, replace={replace}")
        return call, {**when, "data": call.version, "replace": replace}

    async def _set(self, process, name):
        call, arguments = self.new_set(process, name)
        self.model.open(call)
        timer = await self.timers(process).set(name, **arguments)
        self.model.confirm(call)
        self.model.check_read(name, call.since, timer.data)

    async def _set_many(self, process, name):
        names = process.random.sample(self.names, process.random.randint(1, len(self.names)))
        sets = [self.new_set(process, each) for each in names]
        for call, _ in sets:
            self.model.open(call)
        unconfirmed = ()
        try:
            await self.timers(process).set_many({it.name: arguments for it, arguments in sets})
        except UringError as error:
            unconfirmed = error.unconfirmed
        for call, _ in sets:
            if call.name not in unconfirmed:
                self.model.confirm(call)

    async def _cancel(self, process, name):
        call = self.model.new_call(name, None)
        process.note(f"cancels {name}")
        self.model.open(call)
        await self.timers(process).cancel(name)
        self.model.confirm(call)

    async def _retry(self, process, name):
        if not self.makes_retries:
            return
        is_for_all = process.random.random() < 0.3
        process.note(f"retries {'all' if is_for_all else name}")
        for each in self.names if is_for_all else [name]:
            self.model.attempts[each].retried_runs += 1
        timers = self.timers(process)
        await (timers.retry_failed() if is_for_all else timers.retry(name))

    async def _pause(self, process, name):
        process.note("pauses the set")
        await self.timers(process).pause()
        await process.sleep(process.random.uniform(0, 1))
        await self.timers(process).resume()

    async def _get(self, process, name):
        since = self.world.revision
        timer = await self.timers(process).get(name)
        self.model.check_read(name, since, timer and timer.data)

    async def _list(self, process, name):
        since = self.world.revision
        found = {each.name: each.data for each in await self.timers(process).list()}
        for each in self.names:
            self.model.check_read(each, since, found.get(each))

    async def _history(self, process, name):
        history = await self.timers(process).history(name)
        shown = sum(each.outcome == "succeeded" for each in history)
        seen = sum(each.outcome == "succeed" for each in self.model.attempts[name].all)
        self.require(shown <= seen, f"{name}: the history has {shown} successes of {seen}")

    # -- the end ---------------------------------------------------------------------------------

    async def check_reports(self, process):
        self.limits.raise_rate()
        await self.timers(process).resume()
        await self.until(process, "timers do not finish", self.model.unfinished)
        call = self.model.new_call(self.names[0], True)
        call.concurrency_key = self.limits.keys[0]
        self.model.open(call)
        arguments = {"data": call.version, "concurrency_key": call.concurrency_key}
        await self.timers(process).set(call.name, after=1, **arguments)
        self.world.set_full(True)
        await process.sleep(4)
        if self.model.current(call.name).is_waiting:
            problems = str([each.client.health().problems for each in self.world.processes()])
            self.require("quota" in problems, f"no worker reports the full quota: {problems}")
            await self._cancel(process, call.name)  # which a full cluster must allow
        self.world.set_full(False)

    async def settle(self, process):
        self.limits.raise_rate()
        await self.timers(process).resume()
        await self.until(process, "timers do not finish", self.model.unfinished)
        self.model.check_requests()
        await self._remove_all(process)
        if self.limits.rate:
            await self.until(process, "grants are wasted", self.limits.wasted_grants)
            await SharedLimit(self).check(process)

    async def _remove_all(self, process):
        """Check that recurring timers go on, and then cancel all that are left."""
        began = self.world.wall_time()

        def is_behind(record):
            # Unfit data keeps failing, and a run's retries can take longer than the interval.
            goal = began if record["data"] < 0 else self.world.wall_time()
            return record["due"] < (goal - 10) * 1000

        def lagging():
            states = {name: self.model.current(name) for name in self.names}
            return [
                name
                for name, it in states.items()
                if it.record and not it.is_failed and is_behind(it.record)
            ]

        await self.until(process, "recurring timers do not catch up", lagging)
        for name in self.names:
            await self._cancel(process, name)
        temporary = tuple(PREFIX + each for each in ("history/", "due/", "run/", "keyed"))
        await self.until(
            process,
            "entries, claims, slots or the history are left",
            lambda: [key for key in self.world.values if key.startswith(temporary)],
        )
        await self.until(process, "calls of on_give_up are left", self.calls.left)

    def is_permanent(self, key):
        if key.startswith("rate-limits/"):  # the lease of a very slow limit outlasts the run
            return json.loads(self.world.values[key])["interval"] >= 100
        return key == f"{PREFIX}options"
