"""A small model, and a database and a node for each test."""

import tempfile
from itertools import count

from attrs import evolve
from sqlalchemy import select
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column
from twisted.trial.unittest import SynchronousTestCase

from tests.support.leftovers import shared_fixture
from tests.support.postgres import running_postgres
from tests.support.waiting import WAIT_SECONDS
from uring.testing.node import fresh_node


class Base(DeclarativeBase):
    pass


class Effect(Base):
    __tablename__ = "effects"

    id: Mapped[int] = mapped_column(primary_key=True)
    text: Mapped[str]


EFFECTS = select(Effect.text).order_by(Effect.id)


class DatabaseTestCase(SynchronousTestCase):
    dialect = "sqlite"

    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.url = self.new_url()

    def new_url(self):
        """Return the URL of an empty database."""
        if self.dialect.startswith("sqlite"):
            directory = self.enterContext(tempfile.TemporaryDirectory(prefix="uring-sqlalchemy-"))
            return f"{self.dialect}:///{directory}/data?timeout={WAIT_SECONDS}"
        return _new_postgres_database().replace("postgresql", self.dialect, 1)


_numbers = count()


@shared_fixture
def _shared_postgres(stack):
    return stack.enter_context(running_postgres())


def _new_postgres_database():
    server = _shared_postgres()
    name = f"test_{next(_numbers)}"
    server.psql(f"CREATE DATABASE {name}")
    return evolve(server, database=name).url
