"""The model, engines and sessions of the SQLAlchemy project."""

import asyncio

from sqlalchemy import Delete, Insert, Update, create_engine
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    mapped_column,
    scoped_session,
    sessionmaker,
)

from tests.contract.application import configuration
from tests.support.waiting import WAIT_SECONDS

values = configuration.load()
IS_ASYNC = "async" in values.traits


class Base(DeclarativeBase):
    pass


class Effect(Base):
    __tablename__ = "contract_effect"
    __table_args__ = {"schema": "tenant" if "tenants" in values.traits else None}
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str]


def in_schema(name):
    """Return the execution options that select a tenant's schema."""
    return {"schema_translate_map": {"tenant": name}}


def _engine(database):
    create = create_async_engine if IS_ASYNC else create_engine
    if "postgres" not in values.traits:
        driver = "aiosqlite" if IS_ASYNC else "pysqlite"
        return create(f"sqlite+{driver}:///{database}", connect_args={"timeout": WAIT_SECONDS})
    driver = "asyncpg" if IS_ASYNC else "psycopg"
    return create(
        f"postgresql+{driver}://test@127.0.0.1:{database}/postgres",
        pool_size=configuration.POOL_SIZE,
        max_overflow=0,
        pool_timeout=values.timeout,
        execution_options=in_schema("public") if "tenants" in values.traits else {},
    )


primary = _engine(values.database)
replica = _engine(values.replica) if "replica" in values.traits else None


class RoutingSession(Session):
    """Sends everything except writes to the replica."""

    def get_bind(self, mapper=None, *, clause=None, bind=None, **options):
        if bind is not None:
            return bind
        if self._flushing or isinstance(clause, Insert | Update | Delete):
            return primary
        return replica


def _sessions():
    if IS_ASYNC:
        factory = async_sessionmaker(primary)
        if "scoped" in values.traits:
            return async_scoped_session(factory, asyncio.current_task)
        return factory
    factory = sessionmaker(primary, class_=RoutingSession if replica else Session)
    return scoped_session(factory) if "scoped" in values.traits else factory


sessions = _sessions()
