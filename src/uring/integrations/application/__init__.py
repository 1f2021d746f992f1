"""The job application behind the Django and SQLAlchemy integrations.

Start with ``base.py``, which says what a framework must provide.  ``timer_sets.py`` and
``item_sets.py`` have the public methods that all frameworks share, and ``worker.py`` runs their
handlers and the schedules.  All of this is blocking code, which asyncio programs run in a greenlet.
It reaches the database only through ``uring.integrations.sql``.
"""
