"""uring in Django and Celery.  Each part imports its framework, and nothing else imports the parts.

They are thin: the client's recipes do the work.

Start with ``django/__init__.py``.
"""
