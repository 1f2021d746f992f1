"""Requests for routers: those of operators, and the one that their workers send."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from uring.core.engine.interface import Engine
from uring.core.recipes.problems import PROBLEMS_MAX, TEXT_LENGTH
from uring.core.recipes.routers import key_problem, name_problem, worker_subject
from uring.core.routers import owners, secret, summary
from uring.errors import BadRequest, NotFound
from uring.request_handlers.arguments import Arguments, Outcome, ReadingTask, Task
from uring.request_handlers.cluster.node_status import read_problems
from uring.request_handlers.job_summary.all_jobs import token_prefixes


class OfRouter(Arguments, frozen=True, kw_only=True):
    router: str = ""
    """The router's name.  In REST, it is a part of the path."""

    def checked_name(self) -> str:
        if problem := name_problem(self.router):
            raise BadRequest(problem)
        return self.router


class GetRouterSecret(OfRouter, Task, frozen=True):
    """Return the secret of a router, and create it on first use.  A duplicate is harmless."""

    async def run(self, engine: Engine) -> Outcome:
        found = await secret.read_or_create(engine, self.checked_name())
        return 200, {"secret": found.hex()}, None


class GetRouters(ReadingTask, frozen=True):
    """Summarize each router that has running workers."""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        found, is_complete = await summary.read_all(engine, token_prefixes(engine), is_stale)
        return 200, {"routers": await _with_problems(engine, found), "complete": is_complete}, None


class GetRouter(OfRouter, ReadingTask, frozen=True):
    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        found = await summary.read_one(engine, self.checked_name(), is_stale)
        (router,) = await _with_problems(engine, [found])
        if not (router["workers"] or router["problems"]):
            raise NotFound(f"there is no running worker of a router named {self.router!r}")
        return 200, router, None


class GetRouterOwner(OfRouter, ReadingTask, frozen=True):
    key: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        if problem := key_problem(self.key):
            raise BadRequest(problem)
        return 200, await owners.read_owner(engine, self.checked_name(), self.key, is_stale), None


async def _with_problems(engine: Engine, found: Sequence[summary.Summary]) -> list[dict[str, Any]]:
    """Add what the workers report, and as "unchecked" why that may be incomplete."""
    if not found:
        return []
    processes, gaps = await read_problems(engine)
    problems = defaultdict(list)
    for process in processes:
        for report in process.reports[:PROBLEMS_MAX]:
            problems[report.subject].append(
                {"process": process.process[:TEXT_LENGTH], "text": report.text[:TEXT_LENGTH]}
            )
    unchecked = "; ".join(reason for _, reason in gaps)
    return [
        {**each, "problems": problems[worker_subject(each["name"])], "unchecked": unchecked}
        for each in found
    ]


REQUESTS = (GetRouterSecret, GetRouters, GetRouter, GetRouterOwner)
