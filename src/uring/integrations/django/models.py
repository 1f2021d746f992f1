"""The table of tokens and runs; ``fences.py`` has its rules."""

from __future__ import annotations

from django.db import models


class Fence(models.Model):
    """The last holder of a lock, or a run whose effect is committed."""

    LOCK, RUN = "lock", "run"
    HOOKS = "hook"
    """The kind of a run's row until its ``on_commit`` hooks have returned; the digest stays."""

    kind = models.CharField(max_length=4)
    key = models.TextField()
    """The name of the lock, or the key that exists as long as the schedule or timer does."""
    digest = models.CharField(max_length=64)
    """That of ``kind`` and ``key``, which can be too long for an index."""
    run = models.CharField(max_length=64)
    """The ID of the run; empty for a lock."""
    token = models.BigIntegerField()
    used = models.DateField()

    class Meta:
        default_permissions = ()
        constraints = [models.UniqueConstraint(fields=["digest", "run"], name="uring_fence_unique")]
        indexes = [models.Index(fields=["kind", "used"], name="uring_fence_age")]

    def __str__(self) -> str:
        return f"{self.kind} {self.key}"
