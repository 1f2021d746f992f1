"""The default ring, and named rings."""

from contextlib import AsyncExitStack

from bench.growth.trial import TTL, WAIT_SECONDS, Trial
from bench.ring.storage import AsyncRows, Rows
from uring.client.asyncio import Client

ZONES = "abacbac"
"""The zones of the nodes.  They are too uneven to keep all replicas apart."""


def mring(trial: Trial) -> None:
    """The size is the number of vnodes."""
    names = trial.inputs.names(len(ZONES), separator=".")
    trial.post("/mring", {"size": max(3, trial.size), "replicas": 3})
    with trial.measure("adding nodes in uneven zones"):
        for name, zone in zip(names, ZONES, strict=True):
            trial.post("/mring/node", {"node": name, "zone": zone})
    trial.get("the dashboard's ring", "/mring/node?format=ranges", "/mring/handoff?count=20")
    trial.get("GET /mring/vnode", "/mring/vnode/0", is_constant=True)
    trial.monitor()
    trial.show("ring show --text")
    with trial.measure("removing a node"):
        trial.post(
            "/mring/commit", {"plan": trial.post("/mring/plan", {"remove": names[:1]})["plan"]}
        )


async def named_ring(trial: Trial) -> None:
    """The size is the number of vnodes."""

    async def join(name: str) -> None:
        directory = trial.directory / name
        worker = ring.join(AsyncRows(Rows()), worker=name, directory=directory, ttl=TTL)
        await workers.enter_async_context(worker)
        if not await ring.wait(WAIT_SECONDS):
            raise TimeoutError(f"the worker {name} has not received its vnodes")

    async with Client(timeout=TTL) as client, AsyncExitStack() as workers:
        ring = client.ring("tenants")
        await ring.create(trial.size)
        with trial.measure("the first worker joins"):
            await join("first")
        with trial.measure("a second worker takes half"):
            await join("second")
        with trial.measure("owner() of as many keys"):
            for key in trial.inputs.names(trial.size):
                await ring.owner(key)
        trial.monitor()
        trial.show("ring show --ring tenants --text")
