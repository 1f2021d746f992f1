"""Runs schemathesis for long: python -m tests.long.schema --examples 200 --seeds 3 --nodes 3."""

import argparse
import time
from pathlib import Path
from typing import Any

from twisted.internet.task import react

from tests.long.runner import Parser, Report
from tests.long.schema.runs import (
    EACH,
    NODE_OPTIONS,
    WITH_CONDITIONS,
    Run,
    with_conditions,
    with_tokens,
)
from tests.support.nodes import running_cluster
from uring.server.api.rest.resource import OPENAPI

ALONE = ("postTokens",)
"""The first token would shut out all other requests."""


async def check(report: Report, directory: Path, asked: argparse.Namespace, seed: int) -> None:
    """Run everything with one seed, against the last node of a new cluster."""
    strict = directory / "tokens.json"
    strict.write_bytes(with_tokens(OPENAPI))
    async with running_cluster(directory, asked.nodes, *NODE_OPTIONS) as cluster:
        client = cluster.clients[-1]
        port, examples = cluster.servers[-1].port, asked.examples
        runs = {
            "as it is": Run(port, seed, examples, only="^/(?!watch)", skip=ALONE),
            "streams": Run(port, seed, examples, only="^/watch$", phases=EACH, request_seconds=0.5),
        }
        for but in ("IfMatch", "IfNoneMatch"):
            document = directory / f"but-{but}.json"
            document.write_bytes(with_conditions(OPENAPI, but))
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
            report.check([await _outcome(run, directory, name)])
        token = (await client.rest.add_token("admin"))["token"]
        run = Run(port, seed, examples, token, only="^/(?!watch)", document=strict)
        report.check([await _outcome(run, directory, "with tokens")])


async def _outcome(run: Run, directory: Path, name: str) -> tuple[str, bool]:
    began = time.monotonic()
    found = await run.findings(directory / name.replace(" ", "-"))
    return f"{name}, after {time.monotonic() - began:.0f} s\n{found}".strip(), not found


async def main(reactor: Any) -> None:
    parser = Parser(__doc__)
    parser.add_argument("--examples", type=int, default=100, help="of each operation")
    parser.add_argument("--seeds", type=int, default=2)
    parser.add_argument("--start", type=int, default=int(time.time()), help="the first seed")
    parser.add_argument("--nodes", type=int, default=3)
    asked = parser.parse_args()
    with Report() as report:
        for seed in range(asked.start, asked.start + asked.seeds):
            with report.scenario(f"schema-seed-{seed}") as directory:
                await check(report, directory, asked, seed)


react(main)
