"""``-S uring``: kill beats while they send, and stop their broker and their cluster."""

import random
import signal
import time
from collections import Counter
from itertools import pairwise

from tests.long.celery_beat.processes import Beats
from tests.long.celery_beat.program import PERIOD, SENDING_SECONDS
from tests.long.runner import spread
from tests.support.programs import killed
from tests.support.waiting import wait_until


class ScheduleBeats(Beats):
    application, scheduler, members = "program", "uring", "schedules/live/worker/"

    def signal_sender(self, number):
        """Send a signal to a beat during a sending; return the beat, the time and the task ID."""
        self.wait_joined()
        time.sleep(SENDING_SECONDS)  # a repetition is over
        _, process, _, task = self.next("sends")
        time.sleep(random.uniform(0, SENDING_SECONDS * 0.8))
        victim = self.running.pop(process)
        victim.send_signal(number)
        return victim, time.time(), task

    def check_tasks(self, since):
        """Check the tasks whose first sending began after ``since``."""
        last = self.next("sends")
        wait_until(lambda: last[3] in {each[3] for each in self.events("ran")})
        first = {each[3]: each[2] for each in reversed(self.events("sends")) if each[2] <= last[2]}
        tasks = {task: at // PERIOD for task, at in first.items() if at >= since}
        runs = Counter(each[3] for each in self.events("ran") if each[3] in tasks)
        self.copies = runs.total() - len(runs)
        print(f"{len(tasks)} tasks, and {self.copies} copies with the same ID")
        print("the first sending was late by", spread([first[each] % PERIOD for each in tasks]))
        for before, at in pairwise(sorted(first[each] for each in tasks)):
            if at // PERIOD - before // PERIOD != 1:
                print(f"a task at {before:.3f} is followed by one at {at:.3f}")
        steps = {b - a for a, b in pairwise(sorted(tasks.values()))}
        yield "each due time has one ID", steps == {1}
        yield "each ID has reached the worker", runs.keys() == tasks.keys()


def kills(beats, count):
    began, delays = time.time(), []
    for _ in range(count):
        _, killed_at, task = beats.signal_sender(signal.SIGKILL)
        following = wait_until(lambda at=killed_at: beats.events("sends", at))[0]
        if following[3] == task:  # otherwise, the signal came after the sending
            delays.append(following[2] - killed_at)
        beats.add()
    print(f"{count} kills; another beat repeated {len(delays)} sendings after {spread(delays)}")
    yield "within a second", max(delays) < 1
    yield from beats.check_tasks(began)


def sigterm(beats):
    began = time.time()
    victims = [beats.signal_sender(signal.SIGTERM)[0].process.wait(30) for _ in range(2)]
    yield "SIGTERM during a sending ends beat with the code 0", victims == [0, 0]
    yield from beats.check_tasks(began)
    yield "it causes no copy", not beats.copies


def outages(beats):
    """The only beat starts during each outage."""
    beats.running.popitem()[1].send_signal(signal.SIGTERM)
    beats.redis.stop()
    beats.add()
    beats.wait_joined()
    history = beats.site.client.schedule("celery/program/tick").history
    wait_until(lambda: history()[0].error and history()[0].attempt > 1)
    beats.redis.start()
    wait_until(lambda: not history()[0].error)
    yield (
        "a beat that starts without a broker repeats its sending",
        max(each.attempt for each in history()) > 2,
    )
    beats.next("ran")
    with killed(*beats.site.nodes):
        ended = beats.running.popitem()[1]
        ended.send_signal(signal.SIGTERM)
        beats.add()
        yield "SIGTERM ends beat without a cluster", ended.process.wait(30) == 0
    sender = beats.next("sends")[1]
    yield "a beat that starts without a cluster sends when that is back", sender in beats.running


def run(site, count):
    with ScheduleBeats(site) as beats:
        beats.worker()
        for _ in range(3):
            beats.add()
        beats.next("ran")
        yield from kills(beats, count)
        yield from sigterm(beats)
        yield from outages(beats)
