"""SQLAlchemy's ``Database``, on SQLite."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from sqlalchemy import MetaData, create_engine
from sqlalchemy.orm import Session, sessionmaker

from bench.growth.scenarios.outbox import use_outbox
from bench.growth.trial import Trial
from uring.client.sync import Client
from uring.integrations.sqlalchemy import Database


def database(trial: Trial) -> None:
    """The size is the number of timers, items or locks."""
    engine = create_engine(f"sqlite:///{trial.directory}/shop.db")
    with engine.connect() as connection:
        connection.exec_driver_sql("PRAGMA journal_mode=WAL")
    sessions, metadata = sessionmaker(engine), MetaData()
    shop = Database(trial.enter_context(Client()), sessions, metadata)
    timers, items = shop.timers("mail"), shop.assignments("accounts")
    metadata.create_all(engine)

    @contextmanager
    def transaction() -> Iterator[tuple[Session]]:
        with sessions.begin() as session:
            yield (session,)

    use_outbox(trial, shop, timers, items, transaction)
    with trial.measure("lock()"):
        for name in trial.inputs.names(1 + trial.size // 4):
            with sessions.begin() as session, shop.lock(session, name):
                pass
    done = set()

    @timers.handler()
    def job(run: Any, session: Session) -> None:
        done.add(run.timer)

    with trial.measure("a worker runs atomic jobs"), shop:
        trial.wait_for("the jobs", lambda: len(done) >= trial.size)
