"""APScheduler's job store in PostgreSQL.  Importing this needs the extra ``bench``."""

import os
import pickle
from collections.abc import Sequence
from datetime import UTC, datetime

from apscheduler import __version__
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.date import DateTrigger
from sqlalchemy import Table, create_engine, func, select

from bench.timers.stores import postgres_cpu_seconds
from bench.timers.worker import JOB, note_delay
from tests.support.postgres import Postgres


class ApschedulerStore:
    """See :class:`bench.timers.stores.Store`.  A set of timers is a table."""

    name = library = "apscheduler"
    workers = 1
    """Several schedulers on one job store would run its jobs several times."""

    def __init__(self, server: Postgres) -> None:
        self._server = server
        self.address = server.url.replace("postgresql:", "postgresql+psycopg:")
        self._engine = create_engine(self.address)

    def close(self) -> None:
        self._engine.dispose()

    def version(self) -> str:
        return f"{__version__} with PostgreSQL {self._server.psql('SHOW server_version')}"

    def environment(self) -> dict[str, str]:
        return dict(os.environ)

    def _table(self, timers: str) -> Table:
        return SQLAlchemyJobStore(engine=self._engine, tablename=timers).jobs_t

    def add(self, timers: str, times: Sequence[float]) -> None:
        # By default, a job that is more than a second late is dropped.
        options = {"args": [0], "misfire_grace_time": None, "coalesce": True, "max_instances": 1}
        job = BackgroundScheduler(timezone=UTC).add_job(note_delay, next_run_time=None, **options)
        template, rows = job.__getstate__() | {"func": JOB}, []
        for time in times:
            name, due = os.urandom(12).hex(), datetime.fromtimestamp(time, UTC)
            own = {"id": name, "args": (time,), "trigger": DateTrigger(due), "next_run_time": due}
            state = pickle.dumps(template | own, pickle.HIGHEST_PROTOCOL)
            rows.append({"id": name, "next_run_time": time, "job_state": state})
        table = self._table(timers)
        table.create(self._engine, checkfirst=True)
        if rows:
            with self._engine.begin() as connection:
                connection.execute(table.insert(), rows)

    def has_joined(self, timers: str, process: int) -> bool:
        return True

    def is_done(self, timers: str, time: float) -> bool:
        with self._engine.connect() as connection:
            first = connection.scalar(select(func.min(self._table(timers).c.next_run_time)))
        return first is None or first > time

    def cpu_seconds(self) -> float:
        return postgres_cpu_seconds(self._server)
