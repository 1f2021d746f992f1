"""Schedules that several processes run, and that operators pause, resume and trigger."""

from attrs import define

from tests.long.sim.jobs.attempts import Attempts, choose_options, perform
from tests.long.sim.jobs.workload import TTL, Workload


@define
class Expected:
    """What the model knows of one schedule."""

    every: int
    missed: str
    attempts: Attempts
    is_steered: bool
    """Whether operators pause and trigger it.  Otherwise, its due times have no gaps."""
    paused_since: int | None = None
    """The revision at which a pause was confirmed, unless a resume or trigger may have followed."""
    unanswered: int = 0
    """The number of resumes and triggers that can still take effect."""
    requests: int = 0
    has_triggers: bool = False
    """A triggered run starts even during a pause."""


class ScheduleWorkload(Workload):
    calls_a_second = 0.7

    def __init__(self, world):
        super().__init__(world)
        random = self.random
        self.options = choose_options(random)
        self.schedules = {
            name: Expected(
                random.choice((1, 2)),
                random.choice(("all", "all", "last", "none")),
                Attempts(self, name),
                is_steered=random.random() < 0.5,
            )
            for name in ("a", "b", "c")[: random.randint(1, 3)]
        }
        self._running = {}

    async def serve(self, process):
        async def job(run):
            await perform(self._begin(process, run))

        self._running[process] = [
            process.client.schedule(name, every=it.every, missed=it.missed, ttl=TTL, **self.options)
            for name, it in self.schedules.items()
        ]
        for each in self._running[process]:
            each.start(job)
        await process.client.run_schedules()

    def stop(self, process):
        for each in self._running[process]:
            each.stop()

    def _begin(self, process, run):
        expected = self.schedules[run.name]
        attempts = expected.attempts
        is_paused = expected.paused_since is not None and run.token > expected.paused_since
        self.require(not is_paused, f"{run.name} starts a run after its pause")
        due = run.due.timestamp()
        same = [each.run.id for each in attempts.all if each.run.due == run.due]
        self.require(set(same) <= {run.id}, f"{run.name} has several IDs for {due}")
        earlier = [each.run for each in attempts.all if each.run.token < run.token]
        before = max(earlier, key=lambda each: each.token, default=run)
        if before.id != run.id:
            is_over = attempts.may_be_over(before.id, self.options)
            self.require(is_over, f"{run.name} leaves the run {before.id} before it is over")
        if before.id != run.id and not expected.is_steered:
            step = due - before.due.timestamp()
            self.require(step > 0 and step % expected.every == 0, f"{run.name} moves by {step} s")
            # A run that crashed before its job was called may have been given up.
            has_gap = expected.missed == "all" and step > expected.every
            is_explained = self.options["max_attempts"] and self.world.ended_leases
            is_unseen = any(each in self.world.revoked for each in self.world.ended_leases)
            self.require(not has_gap or is_explained or is_unseen, f"{run.name} skips {step} s")
        return attempts.begin(process, run)

    async def act(self, process):
        name = process.random.choice(list(self.schedules))
        expected = self.schedules[name]
        schedule = process.client.schedule(name)
        action = process.random.choice(("pause", "resume", "resume", "trigger", "history"))
        self.count(action)
        if action == "history" or not expected.is_steered:
            shown = sum(each.outcome == "succeeded" for each in await schedule.history())
            seen = sum(each.outcome == "succeed" for each in expected.attempts.all)
            self.require(shown <= seen, f"{name}: the history has {shown} successes of {seen}")
            return
        process.note(f"{action} {name}")
        await getattr(self, f"_{action}")(schedule, expected)

    async def _pause(self, schedule, expected):
        was_quiet = not expected.unanswered
        requests = expected.requests
        await schedule.pause()
        if was_quiet and requests == expected.requests and not expected.has_triggers:
            expected.paused_since = self.world.revision

    async def _resume(self, schedule, expected):
        await self._lift_pause(schedule.resume, expected)

    async def _trigger(self, schedule, expected):
        expected.has_triggers = True
        expected.attempts.retried_runs += 1  # its due time is from the caller's clock
        await self._lift_pause(schedule.trigger, expected)

    async def _lift_pause(self, call, expected):
        expected.paused_since = None
        expected.requests += 1
        expected.unanswered += 1
        await call()
        expected.unanswered -= 1

    async def check_reports(self, process):
        await self._resume_all(process)
        self.world.set_full(True)
        await process.sleep(5)
        problems = str([each.client.health().problems for each in self.world.processes()])
        self.require("quota" in problems, f"no worker reports the full quota: {problems}")
        self.world.set_full(False)

    async def _resume_all(self, process):
        """Return when each schedule has caught up."""
        for name, expected in self.schedules.items():
            await self._resume(process.client.schedule(name), expected)
        began = self.world.wall_time()

        def lagging():
            return [
                name
                for name, expected in self.schedules.items()
                if not any(each.run.due.timestamp() > began for each in expected.attempts.all)
            ]

        await self.until(process, "schedules do not catch up", lagging)

    async def settle(self, process):
        await self._resume_all(process)

    def is_permanent(self, key):
        return key.startswith(
            ("schedules/live/state/", "schedules/live/crashes/", "schedules/history/")
        )
