"""uring's Django models.  The SQL that uses their tables is in ``uring.integrations.sql``."""

from django.db import models


class Fence(models.Model):
    """A row that records a lock's last holder, or a run whose transaction has committed."""

    kind = models.CharField(max_length=4)
    key = models.TextField()
    """The lock's name, or the cluster key of the run's schedule or timer."""
    digest = models.CharField(max_length=64)
    """A hash of ``kind`` and ``key``, because the key itself can be too long for an index."""
    run = models.CharField(max_length=64)
    """The run's ID, or an empty string for a lock."""
    token = models.BigIntegerField()
    used = models.DateField()

    class Meta:
        default_permissions = ()
        constraints = [models.UniqueConstraint(fields=["digest", "run"], name="uring_fence_unique")]
        indexes = [models.Index(fields=["kind", "used"], name="uring_fence_age")]

    def __str__(self) -> str:
        return f"{self.kind} {self.key}"


class _Change(models.Model):
    """An outbox row, which holds a timer's or item's change until it reaches the cluster."""

    digest = models.CharField(max_length=64, primary_key=True)
    change_id = models.CharField(max_length=32)
    prefix = models.TextField()
    timers = models.TextField()
    name = models.TextField()
    record = models.TextField(null=True)
    replaces = models.BooleanField()
    keep = models.BigIntegerField(null=True)
    called = models.BigIntegerField()
    committed = models.BigIntegerField(null=True)
    created = models.BigIntegerField()
    claimed_until = models.BigIntegerField()

    class Meta:
        abstract = True

    def __str__(self) -> str:
        return f"{self.timers}/{self.name}"


class Outbox(_Change):
    """A pending change to a timer."""

    class Meta:
        default_permissions = ()
        indexes = [models.Index(fields=["claimed_until"], name="uring_outbox_claim")]


class ItemOutbox(_Change):
    """A pending change to an item in an assignment set."""

    class Meta:
        db_table = "uring_item_outbox"
        default_permissions = ()
        indexes = [models.Index(fields=["claimed_until"], name="uring_item_outbox_claim")]
