"""A shop that sells on credit, and reminds its customers to pay."""

from .celery import app as celery_app

__all__ = ["celery_app"]
