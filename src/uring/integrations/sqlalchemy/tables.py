"""Defines uring's tables for SQLAlchemy.  They match the tables of the Django app."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    Column,
    Date,
    Index,
    Integer,
    MetaData,
    String,
    Table,
    Text,
    UniqueConstraint,
)

FENCE = "uring_fence"
OUTBOX = "uring_outbox"


def add_tables(metadata: MetaData) -> None:
    """Add uring's tables to ``metadata``, unless they were already added or reflected."""
    if not _has_table(metadata, FENCE):
        Table(
            FENCE,
            metadata,
            Column("id", BigInteger().with_variant(Integer, "sqlite"), primary_key=True),
            Column("kind", String(4), nullable=False),
            Column("key", Text, nullable=False),
            Column("digest", String(64), nullable=False),
            Column("run", String(64), nullable=False),
            Column("token", BigInteger, nullable=False),
            Column("used", Date, nullable=False),
            UniqueConstraint("digest", "run", name="uring_fence_unique"),
            Index("uring_fence_age", "kind", "used"),
        )
    add_outbox(metadata, OUTBOX)


def add_outbox(metadata: MetaData, name: str) -> None:
    if _has_table(metadata, name):
        return
    Table(
        name,
        metadata,
        Column("digest", String(64), primary_key=True),
        Column("change_id", String(32), nullable=False),
        Column("prefix", Text, nullable=False),
        Column("timers", Text, nullable=False),
        Column("name", Text, nullable=False),
        Column("record", Text),
        Column("replaces", Boolean, nullable=False),
        Column("keep", BigInteger),
        Column("called", BigInteger, nullable=False),
        Column("committed", BigInteger),
        Column("created", BigInteger, nullable=False),
        Column("claimed_until", BigInteger, nullable=False),
        Index(f"{name}_claim", "claimed_until"),
    )


def _has_table(metadata: MetaData, name: str) -> bool:
    return any(it.name == name and it.schema == metadata.schema for it in metadata.tables.values())
