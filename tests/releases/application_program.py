"""An application on SQLAlchemy and SQLite that leaves work unfinished, or finishes it.

It runs with any release from 0.5.0 on, so it imports nothing else from this checkout:

    python application_program.py crash|leave|resume DATABASE DAYS_BEHIND ENDPOINT

``crash`` exits after a job's commit, before the cluster learns of it.  ``leave`` then commits
changes that stay in the outbox.  ``leave`` and ``resume`` print a report as JSON.
"""

import inspect
import json
import os
import socket
import sqlite3
import sys
import time
from datetime import UTC, datetime

from sqlalchemy import Column, MetaData, Table, Text, create_engine, insert, select, text
from sqlalchemy.orm import Session, sessionmaker

from uring.client.sync import Client
from uring.integrations.sqlalchemy import Database

PAST = datetime(2001, 1, 1, tzinfo=UTC)
DISTANT = datetime(2999, 1, 1, tzinfo=UTC)
TIMER_FIELDS = ("due", "data", "cron", "zone", "concurrency_key")
WAIT_SECONDS = 45


class Connection(sqlite3.Connection):
    exits_after_commit = False

    def commit(self):
        super().commit()
        if self.exits_after_commit:
            os._exit(0)


def wait_until(condition):
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("the worker has not finished its work")
        time.sleep(0.05)


class Application:
    def __init__(self, path, endpoint):
        self.client = Client(endpoint, timeout=30)
        self.engine = create_engine(f"sqlite:///{path}", connect_args={"factory": Connection})
        self.sessions = sessionmaker(self.engine)
        metadata = MetaData()
        self.effects = Table("effects", metadata, Column("timer", Text))
        self.database = Database(self.client, self.sessions, metadata)
        self.timers = self.database.timers("reminders", ttl=3, keep=86400)
        self.crashes = False
        self.items = None
        if hasattr(self.database, "assignments"):
            self.items = self.database.assignments("accounts")
        metadata.create_all(self.engine)  # the migration to a release with more tables
        self.timers.handler()(self.remind)

    def remind(self, run, session):
        session.execute(insert(self.effects).values(timer=run.timer))
        if run.timer == "interrupted" and self.crashes:
            session.connection().connection.dbapi_connection.exits_after_commit = True

    def crash(self):
        self.crashes = True
        with self.sessions.begin() as session, self.database.lock(session, "customer/ada"):
            for name in ("untouched", "replaced", "kept", "cancelled"):
                self.timers.set(session, name, at=DISTANT, data="old")
            self.timers.set(session, "finished", at=PAST)
        self.database.apply_timer_changes()
        for name in ("untouched", "removed"):
            self.client.assignments("accounts").add(name, "old")
        self.client.rate_limit("mail", 1, 3600, burst=5).acquire()
        with self.database:
            wait_until(lambda: self.timers.get("finished") is None)
            self.timers.set(None, "interrupted", at=PAST)
            wait_until(lambda: False)

    def leave(self):
        parameters = inspect.signature(self.client.timers("reminders").set).parameters
        keyed = {"concurrency_key": "ada"} if "concurrency_key" in parameters else {}
        # uring does not see the commit of the outer transaction, and therefore relays nothing.
        with self.engine.begin() as connection, Session(connection) as session:
            self.timers.set(session, "added", at=DISTANT, data="Zoë", **keyed)
            self.timers.set(session, "yearly", cron="0 8 1 1 *", zone="Asia/Tokyo", data="new")
            self.timers.set(session, "replaced", at=DISTANT, data="new")
            self.timers.set(session, "kept", at=DISTANT, data="new", replace=False)
            self.timers.set(session, "overdue", at=PAST)
            self.timers.cancel(session, "cancelled")
            if self.items is not None:
                self.items.add(session, "added", "new")
                self.items.remove(session, "removed")
            session.flush()
        return self.stored()

    def resume(self):
        before = self.stored()

        def has_finished():
            if self.database.backlog().size:
                return False
            return not (self.timers.get("overdue") or self.timers.get("interrupted"))

        with self.database:
            wait_until(has_finished)
            with self.sessions.begin() as session, self.database.lock(session, "customer/ada"):
                session.execute(insert(self.effects).values(timer="locked"))
        return {"before": before, "after": self.stored()}

    def stored(self):
        with self.sessions() as session:
            effects = sorted(session.scalars(select(self.effects.c.timer)))
            fences = sorted(session.scalars(text("SELECT DISTINCT kind FROM uring_fence")))
        timers = {
            timer.name: {name: getattr(timer, name, None) for name in TIMER_FIELDS}
            for timer in self.timers.list()
        }
        return {
            # Leases may expire before the next report.
            "keys": {item.key: item.revision for item in self.client.keys("") if not item.lease},
            "timers": timers,
            "items": {item.name: item.data for item in self.client.assignments("accounts").list()},
            "backlog": self.database.backlog().size,
            "effects": effects,
            "fences": fences,
        }


def main(action, path, days_behind, endpoint):
    real_time = time.time
    time.time = lambda: real_time() - int(days_behind) * 86400
    report = getattr(Application(path, endpoint), action)()
    print(json.dumps(report, default=datetime.isoformat), flush=True)
    os._exit(0)  # an orderly exit could relay the outbox


if __name__ == "__main__":
    socket.gethostname = lambda: "example"  # which the samples store
    main(*sys.argv[1:])
