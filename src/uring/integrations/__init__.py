"""Integrations for Django, SQLAlchemy and Celery.  No other part of uring imports these frameworks.

The integrations are thin layers: the client does the coordination, and the ``sql`` package holds
the database logic.  Start with ``django/__init__.py``.
"""
