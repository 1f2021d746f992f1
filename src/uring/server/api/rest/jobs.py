"""The REST routes for schedules, timers and assignments."""

from typing import Any

from attrs import define
from msgspec import Struct
from twisted.web.http import Request

from uring.request_handlers.arguments import Arguments
from uring.request_handlers.assignments import AddItem, GetAssignment, GetAssignments, RemoveItem
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.item_listing import ItemSearch, ListItems
from uring.request_handlers.job_summary.all_jobs import GetJobs
from uring.request_handlers.kv import Fence
from uring.request_handlers.schedules import GetHistory, GetSchedules, SteerSchedule
from uring.request_handlers.timers.actions import (
    CancelTimers,
    ChosenTimers,
    FailedTimers,
    PauseTimers,
    ResumeTimers,
    RetryFailed,
    SteerTimer,
)
from uring.request_handlers.timers.charts import GetTimerChart
from uring.request_handlers.timers.counts import GetTimers
from uring.request_handlers.timers.reads import GetTimer, OneTimer
from uring.request_handlers.timers.search import ListTimers, Search
from uring.request_handlers.timers.setting import NewTimer, SetTimer
from uring.server.api.rest.base_routes import Routes, as_json, body, is_stale
from uring.server.api.rest.parameters import job_name_in, name_in, parse_query


class ItemQuery(Struct, frozen=True):
    item: str


class OneItem(Arguments, frozen=True):
    item: str
    compare: Fence = []


class NewItem(OneItem, frozen=True):
    data: Any = None


@define(eq=False, slots=False)
class JobRoutes(Routes):
    app = Routes.app

    @app.route("/jobs", methods=["GET"])
    async def jobs(self, request: Request) -> bytes:
        asked = parse_query(request.uri, GetJobs, strict=True)
        return as_json(request, 200, await asked.run(self.engine, self.passes, is_stale(request)))

    @app.route("/schedules", methods=["GET"])
    async def schedules(self, request: Request) -> bytes:
        return await self.run(request, GetSchedules())

    @app.route("/schedules/<name>/history", methods=["GET"])
    async def schedule_history(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetHistory(job_name_in(request)))

    @app.route("/schedules/<name>/pause", methods=["POST"], defaults={"action": "pause"})
    @app.route("/schedules/<name>/resume", methods=["POST"], defaults={"action": "resume"})
    @app.route("/schedules/<name>/trigger", methods=["POST"], defaults={"action": "trigger"})
    async def steer_schedule(self, request: Request, name: str, action: Any) -> bytes:
        return await self.run(request, SteerSchedule(job_name_in(request), action))

    @app.route("/timers", methods=["GET"])
    async def all_timers(self, request: Request) -> bytes:
        return await self.all_sets(request, "timers")

    @app.route("/timers/<name>", methods=["GET"])
    async def timers(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetTimers(job_name_in(request)))

    @app.route("/timers/<name>/chart", methods=["GET"])
    async def timer_chart(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetTimerChart(job_name_in(request)))

    @app.route("/timers/<name>/list", methods=["GET"])
    async def list_timers(self, request: Request, name: str) -> bytes:
        search = parse_query(request.uri, Search, strict=True)
        return await self.run(request, ListTimers(job_name_in(request), search))

    @app.route("/timers/<name>/show", methods=["GET"])
    async def show_timer(self, request: Request, name: str) -> bytes:
        timer = parse_query(request.uri, OneTimer, strict=True).timer
        return await self.run(request, GetTimer(job_name_in(request), timer))

    @app.route("/timers/<name>/set", methods=["POST"])
    async def set_timer(self, request: Request, name: str) -> bytes:
        return await self.run(request, SetTimer(job_name_in(request), body(request, NewTimer)))

    @app.route("/timers/<name>/trigger", methods=["POST"], defaults={"action": "trigger"})
    @app.route("/timers/<name>/retry", methods=["POST"], defaults={"action": "retry"})
    @app.route("/timers/<name>/cancel", methods=["POST"], defaults={"action": "cancel"})
    async def steer_timer(self, request: Request, name: str, action: Any) -> bytes:
        timer = body(request, OneTimer).timer
        return await self.run(
            request, SteerTimer(job_name_in(request), timer, action, self._caller())
        )

    @app.route("/timers/<name>/retry-failed", methods=["POST"])
    async def retry_failed_timers(self, request: Request, name: str) -> bytes:
        chosen = body(request, FailedTimers)
        return await self.run(request, RetryFailed(job_name_in(request), chosen))

    @app.route("/timers/<name>/pause", methods=["POST"])
    async def pause_timers(self, request: Request, name: str) -> bytes:
        return await self.run(request, PauseTimers(job_name_in(request), self._caller()))

    @app.route("/timers/<name>/resume", methods=["POST"])
    async def resume_timers(self, request: Request, name: str) -> bytes:
        return await self.run(request, ResumeTimers(job_name_in(request)))

    @app.route("/timers/<name>/cancel-many", methods=["POST"])
    async def cancel_timers(self, request: Request, name: str) -> bytes:
        chosen = body(request, ChosenTimers)
        return await self.run(request, CancelTimers(job_name_in(request), chosen, self._caller()))

    @app.route("/assignments", methods=["GET"])
    async def all_assignments(self, request: Request) -> bytes:
        return await self.all_sets(request, "assignments")

    @app.route("/assignments/<name>", methods=["GET"])
    async def assignments(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetAssignments(name_in(request)))

    @app.route("/assignments/<name>/list", methods=["GET"])
    async def list_items(self, request: Request, name: str) -> bytes:
        search = parse_query(request.uri, ItemSearch, strict=True)
        return await self.run(request, ListItems(name_in(request), search))

    @app.route("/assignments/<name>/owner", methods=["GET"])
    async def assignment_owner(self, request: Request, name: str) -> bytes:
        item = parse_query(request.uri, ItemQuery).item
        return await self.run(request, GetAssignment(name_in(request), item))

    @app.route("/assignments/<name>/add", methods=["POST"])
    async def add_item(self, request: Request, name: str) -> bytes:
        new = body(request, NewItem)
        adding = AddItem(name_in(request), new.item, new.data, compare=new.compare)
        return await self.run(request, adding)

    @app.route("/assignments/<name>/remove", methods=["POST"])
    async def remove_item(self, request: Request, name: str) -> bytes:
        old = body(request, OneItem)
        return await self.run(request, RemoveItem(name_in(request), old.item, compare=old.compare))

    def _caller(self) -> str:
        token = self.engine.token if isinstance(self.engine, Guard) else None
        return "dashboard or REST" + (f", token {token.name}" if token and token.name else "")
