"""Runs schemathesis for long: python -m tests.long.schema --examples 200 --seeds 3 --nodes 3."""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path
from typing import Any

from twisted.internet.task import react

from tests.long.schema.runs import EACH, PATIENT, WITH_CONDITIONS, Run, with_conditions, with_tokens
from tests.support.nodes import running_cluster
from uring.api.rest.resource import openapi

ALONE = ("postTokens",)
"""The first token would shut out all other requests."""


def parsed() -> argparse.Namespace:
    """Return what was asked for."""
    parser = argparse.ArgumentParser(prog="python -m tests.long.schema", description=__doc__)
    parser.add_argument("--examples", type=int, default=100, help="of each operation")
    parser.add_argument("--seeds", type=int, default=2)
    parser.add_argument("--start", type=int, default=int(time.time()), help="the first seed")
    parser.add_argument("--nodes", type=int, default=3)
    return parser.parse_args()


async def one(asked: argparse.Namespace, seed: int) -> list[str]:
    """Run everything with one seed, against the last node of a new cluster; return what failed."""
    directory = Path(tempfile.mkdtemp(prefix="uring-schema-"))
    strict = directory / "tokens.json"
    strict.write_bytes(with_tokens(openapi()))
    failed = []
    async with running_cluster(directory, asked.nodes, *PATIENT) as cluster:
        client = cluster.clients[-1]
        port, examples = cluster.servers[-1].port, asked.examples
        runs = {
            "as it is": Run(port, seed, examples, only="^/(?!watch)", skip=ALONE),
            "streams": Run(port, seed, examples, only="^/watch$", phases=EACH, request_seconds=0.5),
        }
        for but in ("IfMatch", "IfNoneMatch"):
            document = directory / f"but-{but}.json"
            document.write_bytes(with_conditions(openapi(), but))
            runs[f"conditions but {but}"] = Run(
                port,
                seed,
                examples,
                only="^/(kv|data)/|^/txn",
                document=document,
                config=WITH_CONDITIONS,
                phases="coverage,fuzzing",
            )
        for name, run in runs.items():
            failed += await _found(run, directory, seed, name)
        token = (await client.rest.add_token("admin"))["token"]
        run = Run(port, seed, examples, token, only="^/(?!watch)", document=strict)
        failed += await _found(run, directory, seed, "with tokens")
    return failed


async def _found(run: Run, directory: Path, seed: int, name: str) -> list[str]:
    began = time.monotonic()
    found = await run.findings(directory / name.replace(" ", "-"))
    print(f"seed {seed}, {name}: {'FAILED' if found else 'clean'} "
          f"after {time.monotonic() - began:.0f} s", flush=True)  # fmt: skip
    if found:
        print(found, flush=True)
    return [f"seed {seed}, {name}"] if found else []


async def main(reactor: Any) -> None:
    """Run all seeds."""
    asked = parsed()
    failed = []
    for seed in range(asked.start, asked.start + asked.seeds):
        failed += await one(asked, seed)
    if failed:
        raise SystemExit(f"found something: {'; '.join(failed)}")


react(main)
