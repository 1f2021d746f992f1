"""Tests of uring.integrations.celery."""
