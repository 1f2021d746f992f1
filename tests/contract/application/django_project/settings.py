from tests.contract.application import configuration
from tests.support.waiting import WAIT_SECONDS

_values = configuration.load()


class ReplicaRouter:
    def db_for_read(self, model, **hints):
        return "replica"

    def db_for_write(self, model, **hints):
        return "default"


def _sqlite(path):
    options = {"transaction_mode": "IMMEDIATE", "timeout": WAIT_SECONDS}
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": path, "OPTIONS": options}


def _postgres(port):
    pool = {"min_size": configuration.POOL_SIZE, "timeout": _values.timeout}
    return {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "postgres",
        "USER": "test",
        "HOST": "127.0.0.1",
        "PORT": port,
        "OPTIONS": {"pool": pool} if "pool" in _values.traits else {},
        "DISABLE_SERVER_SIDE_CURSORS": "pgbouncer" in _values.traits,
    }


SECRET_KEY = "test"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["uring.integrations.django", __package__]
URING = {"ENDPOINTS": [_values.endpoint], "TIMEOUT": _values.timeout}
DATABASES = {"default": (_postgres if "postgres" in _values.traits else _sqlite)(_values.database)}

if _values.other_database:
    DATABASES["other"] = _sqlite(_values.other_database)

if "replica" in _values.traits:
    DATABASES["replica"] = _postgres(_values.replica)
    DATABASE_ROUTERS = [ReplicaRouter()]

if "tenants" in _values.traits:
    DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
    DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
    INSTALLED_APPS = ["django_tenants", "django.contrib.contenttypes", *INSTALLED_APPS]
    SHARED_APPS = INSTALLED_APPS
    TENANT_APPS = [__package__]
    TENANT_MODEL = "contract.Tenant"
    TENANT_DOMAIN_MODEL = "contract.Domain"
