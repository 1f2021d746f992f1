"""The routes of schedules and timers."""

from __future__ import annotations

from typing import Any

from attrs import define
from twisted.web.http import Request

from uring.api.rest.parameters import name_in
from uring.api.rest.routes import Routes
from uring.api.schema.schedules import GetHistory, GetSchedules, SteerSchedule
from uring.api.schema.timers import GetAllTimers, GetTimers


@define(eq=False, slots=False)
class ScheduleRoutes(Routes):
    app = Routes.app

    @app.route("/schedules", methods=["GET"])
    async def schedules(self, request: Request) -> bytes:
        return await self.run(request, GetSchedules())

    @app.route("/schedules/<name>/history", methods=["GET"])
    async def schedule_history(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetHistory(name_in(request)))

    @app.route("/schedules/<name>/pause", methods=["POST"], defaults={"action": "pause"})
    @app.route("/schedules/<name>/resume", methods=["POST"], defaults={"action": "resume"})
    @app.route("/schedules/<name>/trigger", methods=["POST"], defaults={"action": "trigger"})
    async def steer_schedule(self, request: Request, name: str, action: Any) -> bytes:
        return await self.run(request, SteerSchedule(name_in(request), action))

    @app.route("/timers", methods=["GET"])
    async def all_timers(self, request: Request) -> bytes:
        return await self.run(request, GetAllTimers())

    @app.route("/timers/<name>", methods=["GET"])
    async def timers(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetTimers(name_in(request)))
