"""Celery's beat with our scheduler.  ``python -m tests.celery_beat`` kills real beats."""
