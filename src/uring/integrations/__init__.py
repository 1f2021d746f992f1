"""Integrations for Twisted, ASGI, Django, SQLAlchemy, Celery, Sentry and OpenTelemetry.

No other part of uring imports these packages.

The integrations are thin layers: the client does the coordination, and the ``sql`` package holds
the database logic.  ``private_parts.py`` lists what they use of the libraries' internals.
Start with ``django/__init__.py``.
"""
