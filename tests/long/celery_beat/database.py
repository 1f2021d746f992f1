"""``-S uring.database``: its failovers, and a comparison with the DatabaseScheduler."""

import json
import os
import signal
import subprocess
import time
from collections import Counter, defaultdict
from datetime import UTC, datetime, timedelta
from unittest import mock

from django.db import connection, transaction
from django_celery_beat.models import (
    ClockedSchedule,
    CrontabSchedule,
    IntervalSchedule,
    PeriodicTask,
    SolarSchedule,
)

from tests.long.celery_beat.processes import Beats
from tests.long.celery_beat.settings import CELERY_URING_TTL
from tests.long.runner import spread
from tests.support.programs import python
from tests.support.waiting import wait_until

HEARTBEAT = "long.celery/project/active-beat"
ORIGINAL = "django_celery_beat.schedulers:DatabaseScheduler"


def use_database(name, create=False):
    """Switch this process, and those that it starts, to a copy of the migrated database."""
    if create:
        use_database("postgres")
        connection.cursor().execute(f"CREATE DATABASE {name} TEMPLATE postgres")
    connection.close()
    os.environ["PGDATABASE"] = connection.settings_dict["NAME"] = name


def add_row(name, **fields):
    return PeriodicTask.objects.create(name=name, task="note", args=json.dumps([name]), **fields)


def every(seconds):
    return IntervalSchedule.objects.get_or_create(every=seconds, period="seconds")[0]


def once(at):
    return {"clocked": ClockedSchedule.objects.create(clocked_time=at), "one_off": True}


def disable(name):
    row = PeriodicTask.objects.get(name=name)
    row.enabled = False
    row.save()


def interrupt(beats, number, is_sending):
    """Kill or pause the active beat.  Return the task that it was sending, and the delay."""
    beats.wait_joined()
    _, process, _, task, *_ = beats.next("sends")
    time.sleep(0 if is_sending else 0.3)
    victim, at = beats.running[process], time.time()
    victim.send_signal(number)
    following = wait_until(lambda: [it for it in beats.events("sends", at) if it[1] != process])[0]
    _, _, sent_at, task, *_ = [it for it in beats.events("sends") if it[1] == process][-1]
    if number == signal.SIGKILL:
        del beats.running[process]
        beats.add()
    else:
        time.sleep(1)
        victim.send_signal(signal.SIGCONT)
    return task if at - sent_at < 0.25 else None, following[2] - at


def failover(site, kills):
    use_database("failover", create=True)
    with Beats(site) as beats, mock.patch.dict(os.environ, SENDING_SECONDS="0.1"):
        beats.worker()
        for _ in range(3):
            beats.add()
        beats.next("ran")
        interrupted, delays, one_offs = Counter(), defaultdict(list), set()
        for turn, number in enumerate([signal.SIGKILL] * kills + [signal.SIGSTOP] * 2):
            beats.wait_joined()
            for second in (1, 2, 3):  # these become due during the failover
                at = datetime.now(UTC) + timedelta(seconds=second)
                one_offs.add(add_row(f"once-{turn}-{second}", **once(at)).name)
            task, delay = interrupt(beats, number, is_sending=turn % 2)
            interrupted[task] += 1
            delays[number].append(delay)
        print(f"after {kills} kills, the next task came after", spread(delays[signal.SIGKILL]))
        print("after 2 pauses, it came after", spread(delays[signal.SIGSTOP]))
        yield "after a kill, the next beat sends within 2 s", max(delays[signal.SIGKILL]) < 2
        yield "a pause takes uring_ttl", max(delays[signal.SIGSTOP]) < CELERY_URING_TTL + 2
        wait_until(lambda: not PeriodicTask.objects.filter(one_off=True, enabled=True))
        yield from admin_changes(beats)
        yield from monitoring(beats)
        yield from check_tasks(beats, one_offs, interrupted)


def admin_changes(beats):
    began = time.time()
    add_row("new", interval=every(1), last_run_at=datetime.now(UTC) - timedelta(hours=1))
    first = wait_until(lambda: [it for it in beats.events("sends") if it[4] == "new"])[0]
    disable("new")
    disabled = time.time()
    time.sleep(3)
    print(f"a new row was sent after {first[2] - began:.2f} s")
    yield "a new row takes effect within 5 s", first[2] - began < 5
    yield "a disabled row stops", all(it[4] != "new" for it in beats.events("sends", disabled))


def monitoring(beats):
    client, active = beats.site.client, beats.next("sends")[1]
    shown = client.schedule(HEARTBEAT).history()[0].process
    yield f"the schedule shows the active beat, {shown}", shown.endswith(str(active))
    beats.next("sends")
    yield "SIGTERM ends the beats with the code 0", beats.stop() == [0, 0, 0]
    wait_until(
        lambda: any(it["overdue"] for it in client.all_schedules() if it["name"] == HEARTBEAT)
    )
    report = subprocess.run(python("-m", "uring", "doctor"), capture_output=True, text=True).stdout
    yield (
        "the doctor reports that none is active",
        "no Celery beat is active" in " ".join(report.split()),
    )


def check_tasks(beats, one_offs, interrupted):
    runs = Counter(each[3] for each in beats.events("ran"))
    first_sends = {each[3]: each for each in reversed(beats.events("sends"))}
    ids = Counter(each[4] for each in first_sends.values())
    duplicates = runs - Counter(runs.keys())
    print(
        f"{len(runs)} tasks, {len(one_offs)} of them one-off, and {duplicates.total()} duplicates"
    )
    yield "each task has reached the worker", runs.keys() == first_sends.keys()
    yield "each one-off row has one task ID", all(ids[name] == 1 for name in one_offs)
    yield "only an interrupted send causes a duplicate", duplicates <= interrupted
    times = sorted(each[2] for each in first_sends.values() if each[4] == "in-settings")
    yield (
        "missed times give one task",
        all(b - a > 1 for a, b in zip(times, times[2:], strict=False)),
    )


@transaction.atomic
def add_all_kinds(start):
    def after(seconds):
        return start + timedelta(seconds=seconds)

    minutely = CrontabSchedule.objects.create(timezone="Asia/Kathmandu")
    sunrise = SolarSchedule.objects.create(event="sunrise", latitude=52, longitude=13)
    options = {"queue": "other", "kwargs": '{"a": 1}', "headers": '{"tenant": "acme"}'}
    add_row("interval", interval=every(11), last_run_at=start, **options)
    add_row("crontab", crontab=minutely, last_run_at=start)
    add_row("solar", solar=sunrise, last_run_at=after(-3 * 86400), start_time=after(2))
    add_row("clocked", **once(after(7)))
    add_row("one-off", interval=every(4), last_run_at=start, one_off=True)
    add_row("starts", interval=every(20), start_time=after(13))
    add_row("expires", interval=every(6), last_run_at=start, expires=after(21))
    add_row("disabled", interval=every(1), enabled=False)
    add_row("disabled-later", interval=every(8), last_run_at=start)


def comparison(site):
    """Each scheduler has a database of its own, with the same rows."""
    with Beats(site) as beats:
        processes = {}
        for name, scheduler in [("original", ORIGINAL), ("ours", None)]:
            use_database(name, create=True)
            processes[name] = beats.add(scheduler).pid
        wait_until(lambda: len({each[1] for each in beats.events("sends")}) == 2)
        start = datetime.now(UTC) + timedelta(seconds=3)
        for name in processes:
            use_database(name)
            add_all_kinds(start)
        time.sleep(start.timestamp() + 28 - time.time())
        for name in processes:
            use_database(name)
            # DatabaseScheduler can send a task twice if it reloads between these writes.
            with transaction.atomic():
                disable("disabled-later")
                add_row("added-later", interval=every(30), last_run_at=start - timedelta(hours=1))
        end = start.timestamp() + 63
        end += 2 * (not 1 < end % 60 < 59)  # not while the crontab is due
        time.sleep(end - time.time())
        tasks = {process: defaultdict(list) for process in processes.values()}
        for _, process, at, _, name, details in beats.events("sends"):
            if name != "in-settings":  # whose times depend on the start of its beat
                tasks[process][name, details].append(at)
    original, ours = tasks.values()
    counts = [{key: len(times) for key, times in each.items()} for each in (original, ours)]
    print("tasks:", {name: count for (name, _), count in counts[1].items()})
    yield "the tasks equal the DatabaseScheduler's", counts[0] == counts[1] and len(ours) == 9
    differences = [
        abs(a - b) for key in original for a, b in zip(original[key], ours[key], strict=False)
    ]
    print("their times differ by", spread(differences))
    yield "their times are the same, within the second in which beats poll", max(differences) < 1.5
