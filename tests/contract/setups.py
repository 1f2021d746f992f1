"""The setups in which the contract holds.  Their traits select servers, settings and guarantees."""

SETUPS = {
    name: frozenset(traits.split())
    for name, traits in {
        "django-sqlite": "django",
        "django-postgres": "django postgres",
        "django-pool": "django postgres pool",
        "django-pgbouncer": "django postgres pgbouncer",
        "django-replica": "django postgres pool replica",
        "django-tenants": "django postgres tenants",
        "django-gunicorn": "django postgres pool gunicorn",
        "sqlalchemy-sqlite": "sqlalchemy",
        "sqlalchemy-postgres": "sqlalchemy postgres pool",
        "sqlalchemy-scoped": "sqlalchemy postgres pool scoped",
        "sqlalchemy-routing": "sqlalchemy postgres pool replica",
        "sqlalchemy-tenants": "sqlalchemy postgres pool tenants",
        "async-sqlite": "sqlalchemy async",
        "async-postgres": "sqlalchemy async postgres pool",
        "async-scoped": "sqlalchemy async postgres pool scoped",
        "celery-redis": "django celery postgres",
        "celery-tenants": "django celery postgres tenants",
    }.items()
}


def applies(needs, traits):
    """Return whether a check that ``needs`` these traits runs in a setup with ``traits``.

    The setups with Celery run only Celery's checks, because Django's setups cover the others.
    """
    return needs <= traits and ("celery" in needs) == ("celery" in traits)
