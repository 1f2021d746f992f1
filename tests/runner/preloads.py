"""The programs that are forked, by the module after ``python -m``, with what is imported first.

List only modules whose import does not depend on the working directory or on variables.  That rules
out gunicorn, Django's models, and the tests' applications.
"""

_NODE = (
    "twisted.application.twist._twist",
    "twisted.scripts.twistd",
    "uring.server.plugin",
    "uring.server.process",
    "uring.testing.in_process",
)
_CLIENT = ("uring.client.*",)
_COMMANDS = (*_CLIENT, "uring.cli.main", "uring.cli.commands.*")
_FRAMEWORKS = (
    *_CLIENT,
    "celery.app.base",
    "celery.beat",
    "contrib",
    "django.core.management.commands.migrate",
    "django.test.runner",
    "psycopg",
    "sqlalchemy.dialects.postgresql",
    "sqlalchemy.dialects.sqlite",
    "sqlalchemy.ext.asyncio",
    "uring.integrations.application.*",
    "uring.integrations.sql.*",
)
_ASGI = (*_CLIENT, "fastapi", "uring.integrations.asgi", "uvicorn")

PRELOADS = {
    "celery": _FRAMEWORKS,
    "django": _FRAMEWORKS,
    "tests.contract.application": _FRAMEWORKS,
    "tests.long.backups.worker": _CLIENT,
    "twisted": _NODE,
    "uring": _COMMANDS,
    "uring.cli.local_cluster.node": _NODE,
    "uring.testing.host": _NODE,
    "uvicorn": _ASGI,
}
