"""The tables."""

from datetime import datetime

from sqlalchemy import ForeignKey
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Tenant(Base):
    __tablename__ = "tenants"

    name: Mapped[str] = mapped_column(primary_key=True)
    state: Mapped[str] = mapped_column(default="trial")
    """One of "trial", "subscribed" and "expired"."""
    trial_ends: Mapped[datetime]
    """In UTC, because SQLite stores no time zone."""
    report_cron: Mapped[str]
    report_zone: Mapped[str]
    polls: Mapped[int] = mapped_column(default=0)
    """How often a subscriber's account has been polled."""


class Guest(Base):
    __tablename__ = "guests"

    tenant: Mapped[str] = mapped_column(ForeignKey(Tenant.name), primary_key=True)
    address: Mapped[str] = mapped_column(primary_key=True)
    is_invited: Mapped[bool]
    """Whether the invitation was sent."""


class Message(Base):
    __tablename__ = "messages"

    id: Mapped[int] = mapped_column(primary_key=True)
    tenant: Mapped[str] = mapped_column(ForeignKey(Tenant.name), index=True)
    text: Mapped[str]
