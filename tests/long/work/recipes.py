"""Compares the recipes' REST routes with the Python client's calls."""

import json
import time
from collections import defaultdict
from datetime import UTC, datetime
from functools import partial
from itertools import batched

from twisted.internet.defer import Deferred, gatherResults

from tests.long.partitions.journal import now
from tests.long.work.rest import Rest
from tests.support.waiting import until
from uring.client import Client, RateLimited, put_op
from uring.core.recipes.jobs.timers import TimerKeys
from uring.errors import Unavailable

LIMIT = {"rate": 20, "burst": 5}
LIMIT_SECONDS = 15
CALLS, ROUNDS = 100, 3
DELETED_KEYS = 1000, 10_000, 25_000


async def compare(workers, asked):
    await workers.begin([])
    figures, wrong = [], []
    async with Client(*workers.endpoints, timeout=60) as client:
        for part in (_share_limit, _set_timers, _measure_calls, _measure_deletions):
            await part(workers, client, figures, wrong)
    return figures, wrong


async def _share_limit(workers, client, figures, wrong):
    """One caller of each kind uses each node."""
    allowed, end = defaultdict(list), now() + LIMIT_SECONDS

    async def call(kind, address, acquire):
        granted = allowed[kind, address]
        while (sent := now()) < end:
            if await acquire():
                granted.append((sent, now()))
            else:
                await workers.sleep(0.02)

    async def over_rest(rest, wait):
        status, found = await rest.send("POST", "/rate-limits/api/acquire", wait=wait, **LIMIT)
        if status not in (200, 429):
            wrong.append(f"a REST caller with wait={wait}: {status} {found}")
        return status == 200

    async def in_python(limit):
        try:
            await limit.acquire(wait=5)
        except RateLimited:
            return False
        except Unavailable as error:
            wrong.append(f"a Python caller: {error}")
            return False
        return True

    async def use(address):
        rest = Rest(workers.reactor, [address])
        async with Client(address) as own:
            kinds = {
                "REST with wait": partial(over_rest, rest, 5),
                "REST without wait": partial(over_rest, rest, 0),
                "Python": partial(in_python, own.rate_limit("api", **LIMIT)),
            }
            await _together(call(kind, address, it) for kind, it in kinds.items())

    await _together(map(use, workers.endpoints))
    calls = sorted((it for each in allowed.values() for it in each), key=lambda it: it[1])
    # A call was allowed at some time between its request and its response.
    excess = max(
        number - LIMIT["rate"] * (answered - start)
        for start, _ in calls
        for number, answered in enumerate((b for a, b in calls if a >= start), 1)
    )
    seconds = calls[-1][1] - min(calls)[0]
    figures.append(
        f"rate limit {LIMIT}: {len(calls)} calls in {seconds:.2f} s; "
        f"at most {excess:.2f} + T * rate in any period"
    )
    wrong += figures[-1:] if excess > LIMIT["burst"] else []
    for (kind, address), each in sorted(allowed.items()):
        longest = max((b - a for a, b in each), default=0)
        figures.append(f"  {kind} at {address}: {len(each)}, waited at most {longest:.2f} s")
        is_starved = kind == "REST with wait" and len(each) < len(allowed["Python", address]) / 2
        wrong += figures[-1:] if is_starved else []


def _together(coroutines):
    return gatherResults([Deferred.fromCoroutine(each) for each in coroutines], True)


async def _set_timers(workers, client, figures, wrong):
    rest, timers = Rest(workers.reactor, workers.endpoints), client.timers("mail")
    soon = datetime.fromtimestamp(round(time.time()) + 3.25, UTC)
    cases = {  # each timer is set once for each dictionary
        "after": [{"after": 1.5}],
        "at": [{"at": soon}],
        "cron": [{"cron": "* * * * *", "zone": "Asia/Kolkata"}],
        "every": [{"every": 2}],
        "missed": [{"every": 2, "missed": "all"}],
        "data": [{"after": 0, "data": {"z": [1, 2.5, None, 2**60], "a": "é\n😀"}}],
        "concurrency_key": [{"after": 1, "concurrency_key": "acme"}],
        "replaced": [{"after": 900, "data": 1}, {"after": 1, "data": 2}],
        "kept": [{"after": 1, "data": 1}, {"after": 900, "data": 2, "replace": False}],
        "waiting": [{"after": 2, "data": 1}, {"after": 900, "replace": "unless_waiting"}],
    }
    for name, calls in cases.items():
        began = now()
        for given in calls:
            await timers.set(f"python/{name}", **given)
            body = given | ({"at": given["at"].isoformat()} if "at" in given else {})
            await rest.ok("POST", "/timers/mail/set", timer=f"rest/{name}", **body)
        slack = 0 if name == "at" else 60_000 if name == "cron" else (now() - began) * 1000 + 1
        keys = (f"{TimerKeys('mail').timer}{side}/{name}" for side in ("python", "rest"))
        first, second = [json.loads(await client.get(key)) for key in keys]
        clocked = {field: first[field] for field in ("id", "due", "start")}
        is_on_time = all(abs(first[it] - second[it]) <= slack for it in ("due", "start"))
        if second | clocked != first or not is_on_time:
            wrong.append(f"the timers {name} differ: {first} and {second}")
    ran = {}

    async def note(run):
        ran[run.timer] = run.data

    timers.start(note)
    await until(lambda: len(ran) == 2 * len(cases), "a run of each timer")
    timers.stop()
    wrong += [
        f"the runs of {it} differ" for it in cases if ran[f"rest/{it}"] != ran[f"python/{it}"]
    ]
    figures.append(f"{len(cases)} pairs of timers were compared, and {len(ran)} timers have run")


async def _measure_calls(workers, client, figures, wrong):
    """Make one call at a time, and let both sides take turns."""
    post = partial(Rest(workers.reactor, workers.endpoints[:1]).ok, "POST")
    items, timers = client.assignments("fast"), client.timers("fast")
    wide = {"rate": 1_000_000, "burst": 1000}
    limit = client.rate_limit("python", **wide)
    for what, *sides in [
        ("add", lambda it: post("/assignments/fast/add", item=it), items.add),
        (
            "set",
            lambda it: post("/timers/fast/set", timer=it, after=900),
            partial(timers.set, after=900),
        ),
        (
            "acquire",
            lambda it: post("/rate-limits/rest/acquire", **wide),
            lambda it: limit.acquire(),
        ),
    ]:
        seconds = [0.0, 0.0]
        for turn, side in enumerate(sides * ROUNDS):
            began = now()
            for number in range(CALLS):
                await side(f"{turn}/{number}")
            seconds[turn % 2] += now() - began
        rest, python = (CALLS * ROUNDS / each for each in seconds)
        figures.append(f"{what}: {rest:.0f} calls per second over REST, {python:.0f} in Python")


async def _fill(client, number):
    for names in batched(range(number), 100, strict=False):
        await client.txn(then=[put_op(f"old/{name}", "x" * 100) for name in names])


async def _measure_deletions(workers, client, figures, wrong):
    rest = Rest(workers.reactor, workers.endpoints[:1])

    async def over_rest(prefix):
        done = await rest.ok("DELETE", f"/kv?prefix={prefix}&limit=10000")
        return done["deleted"] + (await over_rest(prefix) if done["more"] else 0)

    for number in DELETED_KEYS:
        for side, delete in (("over REST", over_rest), ("in Python", client.delete_prefix)):
            await _fill(client, number)
            began = now()
            deleted = await delete("old/")
            figures.append(f"{deleted} of {number} keys deleted {side} in {now() - began:.3f} s")
            wrong += figures[-1:] if deleted != number else []


async def try_routes(rest, url):
    """Use each route once, and a client of the engine at ``url``.  Yield what is wrong."""
    async with Client(url) as client:
        await _fill(client, 300)
        post, slow = partial(rest.send, "POST"), {"rate": 1, "per": 3600}
        steps = [
            (await post("/assignments/few/add", item="a"), (200, {"name": "a", "changed": True})),
            (await post("/assignments/few/remove", item="a"), (200, {"name": "a"})),
            (await post("/timers/few/set", timer="a", at=4e9), (200, {"name": "a", "due": 4e9})),
            ((await client.timers("few").get("a")).due.timestamp(), 4e9),
            ((await post("/rate-limits/few/acquire", **slow))[0], 200),
            ((await post("/rate-limits/few/acquire", **slow))[0], 429),
            (await rest.send("DELETE", "/kv?prefix=old/1"), (200, {"deleted": 111, "more": False})),
            (await client.delete_prefix("old/"), 189),
        ]
    for found, expected in steps:
        if found != expected:
            yield f"expected {expected}, but got {found}"
