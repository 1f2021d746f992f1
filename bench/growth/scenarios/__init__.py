"""The scenarios.  Only a trial's process imports their modules, some of which need a framework."""

from typing import NamedTuple


class Scenario(NamedTuple):
    function: str
    size: int
    """The usual size.  The function's docstring says what it counts."""


SCENARIOS = {
    "keys": Scenario("keys:keys", 1000),
    "clients": Scenario("keys:clients", 100),
    "etcd": Scenario("keys:etcd", 1000),
    "settings": Scenario("keys:settings", 1000),
    "leases": Scenario("access:leases", 300),
    "tokens": Scenario("access:tokens", 50),
    "locks": Scenario("coordination:locks", 30),
    "observers": Scenario("coordination:observers", 20),
    "rate-limits": Scenario("coordination:rate_limits", 100),
    "timers": Scenario("jobs:timers", 500),
    "failures": Scenario("jobs:failures", 200),
    "schedules": Scenario("jobs:schedules", 100),
    "sets": Scenario("jobs:sets", 20),
    "partitions": Scenario("sharing:partitions", 200),
    "items": Scenario("sharing:items", 300),
    "work": Scenario("work:work", 100),
    "mring": Scenario("rings:mring", 1000),
    "named-ring": Scenario("rings:named_ring", 48),
    "routers": Scenario("routers:routers", 100),
    "django": Scenario("with_django:django_app", 100),
    "sqlalchemy": Scenario("with_sqlalchemy:database", 100),
    "celery": Scenario("with_celery:beat", 50),
}
