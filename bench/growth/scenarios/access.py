"""Leases and access tokens."""

import os

from bench.growth.trial import REPEATS, TTL, Trial, in_waves
from uring.client import sync
from uring.client.asyncio import Client


async def leases(trial: Trial) -> None:
    """The size is the number of leases, each with a key."""

    async def register(name: str) -> int:
        lease = await client.grant(TTL + trial.inputs.randrange(TTL))
        await client.put(f"sessions/{name}", trial.inputs.value(), lease=lease)
        return lease

    async with Client(timeout=TTL) as client:
        with trial.measure("granting"):
            granted = await in_waves(register, trial.inputs.names(trial.size))
        with trial.measure("renewing"):
            await in_waves(client.keep_alive, granted)
        trial.monitor()
        trial.show("lease list --text")
        trial.show("locks list other/", is_constant=True)
        trial.show("export")
        with trial.measure("revoking"):
            await in_waves(client.revoke, granted)


def tokens(trial: Trial) -> None:
    """The size is the number of tokens."""
    os.environ["URING_TOKEN"] = trial.post("/tokens", {"role": "admin"})["token"]
    with sync.Client() as client:
        with trial.measure("adding"):
            for name in trial.inputs.names(trial.size):
                client.add_token("write", name, trial.inputs.names(trial.inputs.randint(1, 16)))
        with trial.measure("puts with a token", is_constant=True):
            for _ in range(REPEATS):
                client.put("key", "value")
    trial.show("token list --text")
