"""Keys and live settings."""

import asyncio
import json
from base64 import b64encode
from functools import partial
from itertools import starmap

from twisted.internet.defer import Deferred, gatherResults

from bench.cluster import fetch
from bench.growth.inputs import text
from bench.growth.trial import REPEATS, Trial
from uring.client import asyncio as with_asyncio
from uring.client import twisted as with_twisted
from uring.client.sync import Client
from uring.utils.batching import slices

CHANGES = 500


def _values(trial: Trial) -> dict[str, str]:
    return {f"app/{name}": trial.inputs.value() for name in trial.inputs.names(trial.size)}


def keys(trial: Trial) -> None:
    """The size is the number of keys.  One more has a value that grows with it."""
    values = _values(trial)
    with trial.measure("POST /kv"):
        trial.put_all(values)
    trial.put_all({"app/large": text(min(100 * trial.size, 1_000_000)), "app/" + "k" * 4000: ""})
    trial.get("the dashboard's key browser", "/kv?prefix=app/&delimiter=/", is_constant=True)
    trial.monitor()
    trial.show("list --text")
    trial.show("list --json")
    trial.show("get", next(iter(values)), is_constant=True)
    trial.show("watch --from 1 --count", trial.size)
    exported = trial.directory / "keys.jsonl"
    exported.write_bytes(trial.command("export"))
    trial.command("del --prefix app/")
    trial.command("import", exported)
    trial.show("backup", trial.directory / "backup")


def clients(trial: Trial) -> None:
    """The size is the number of requests or watches."""
    values = _values(trial)
    with Client() as client:
        with trial.measure("blocking puts"):
            for key, value in values.items():
                client.put(key, value)
        with trial.measure("blocking keys()"):
            list(client.keys("app/"))
    asyncio.run(_use_asyncio(trial, values))
    _use_twisted(trial, values)


async def _use_asyncio(trial: Trial, values: dict[str, str]) -> None:
    async with with_asyncio.Client() as client:
        with trial.measure("asyncio, concurrent gets"):
            await asyncio.gather(*map(client.get, values))
        watches = [client.watch(prefix=key) for key in values]
        with trial.measure("asyncio, a watch and a put for each key"):
            await asyncio.gather(*(each.__aenter__() for each in watches))
            await asyncio.gather(*starmap(client.put, values.items()))
            await asyncio.gather(*map(anext, watches))
        with trial.measure("asyncio, closing the watches"):
            await asyncio.gather(*(each.__aexit__(None, None, None) for each in watches))


def _use_twisted(trial: Trial, values: dict[str, str]) -> None:
    from twisted.internet import reactor

    async def put_all() -> None:
        try:
            async with with_twisted.Client() as client:
                with trial.measure("Twisted, concurrent puts"):
                    puts = starmap(client.put, values.items())
                    await gatherResults(map(Deferred.fromCoroutine, puts), consumeErrors=True)
        finally:
            reactor.callLater(0, reactor.stop)

    done = Deferred.fromCoroutine(put_all())
    reactor.run(installSignalHandlers=False)
    if done.result is not None:
        done.result.raiseException()


def _base64(plain: str) -> str:
    return b64encode(plain.encode()).decode()


def etcd(trial: Trial) -> None:
    """The size is the number of keys, which are sent to etcd's JSON API."""
    post = partial(fetch, trial.order.etcd_port, "POST")
    puts = [
        {"request_put": {"key": _base64(key), "value": _base64(value)}}
        for key, value in _values(trial).items()
    ]
    prefix = {"key": _base64("app/"), "range_end": _base64("app0")}
    with trial.measure("transactions"):
        replies = [post("/v3/kv/txn", {"success": batch}) for batch in slices(puts, 100)]
    first = json.loads(replies[0])["header"]["revision"]
    with trial.measure("a range"):
        post("/v3/kv/range", prefix)
    with trial.measure("a sorted range"):
        post("/v3/kv/range", prefix | {"sort_target": "MOD", "sort_order": "DESCEND"})
    with trial.measure("one key at an old revision", is_constant=True):
        for _ in range(REPEATS):
            post("/v3/kv/range", {"key": puts[0]["request_put"]["key"], "revision": first})
    with trial.measure("deleting a range"):
        post("/v3/kv/deleterange", prefix)


def settings(trial: Trial) -> None:
    """The size is the number of settings."""
    values = _values(trial)
    trial.put_all(values)
    with Client() as client:
        with trial.measure("loading"):
            live = trial.enter_context(client.settings("app/"))
        changed = trial.inputs.choices(list(values), k=CHANGES)
        with trial.measure(f"{CHANGES} changes, each one read", is_constant=True):
            for number, key in enumerate(changed):
                client.put(key, str(number))
                live.get(key.removeprefix("app/"))
        with trial.measure("iterating"):
            dict(live.items())
        with trial.measure("deleting all"):
            for batch in slices(list(values), 1000):
                trial.post("/kv", [{"Delete": {"key": key}} for key in batch])
            trial.wait_for("the deletion", lambda: not live)
