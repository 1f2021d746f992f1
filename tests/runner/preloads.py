"""The programs that are forked, by their module or script, with what is imported first.

List only modules whose import does not depend on the working directory or on variables.  That rules
out gunicorn, Django's models, and the tests' applications.
"""

from contrib import ROOT, SOURCE

_NODE = (
    "twisted.application.twist._twist",
    "twisted.scripts.twistd",
    "uring.server.api.etcd.server",
    "uring.server.plugin",
    "uring.server.process",
    "uring.testing.in_process",
)
_CLIENT = ("uring.client.*",)
_COMMANDS = (*_CLIENT, "uring.cli.main", "uring.cli.commands.*", "uring.cli.doctor.*")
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
    str(ROOT / "tests/releases/application_program.py"): _FRAMEWORKS,
    str(ROOT / "tests/releases/jobs_program.py"): _COMMANDS,
    str(SOURCE / "uring/cli/local_cluster/node.py"): _NODE,
    "bench.clients.program": _CLIENT,
    "bench.ring.program": _CLIENT,
    "bench.timers.tenant_worker": _CLIENT,
    "bench.timers.worker": _CLIENT,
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
