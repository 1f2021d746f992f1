"""uring in Django, SQLAlchemy and Celery.  Only these parts import their frameworks.

They are thin: the client's recipes do the work, and ``sql`` has the rules for databases.

Start with ``django/__init__.py``.
"""
