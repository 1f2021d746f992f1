"""The contract under trial.  A test covers a whole setup, because starting a site takes seconds."""

from twisted.trial.unittest import SynchronousTestCase

from tests.contract.runner import NO_FAULT, run
from tests.contract.setups import SETUPS
from tests.selection import slow
from tests.support.waiting import TimedOut

SAMPLES = {
    ("django-pool", "killed"): {"only": "atomic_job"},
    ("async-postgres", "answer-lost"): {"only": "atomic_job"},
    ("sqlalchemy-postgres", "frozen"): {"only": "schedule", "stride": 5},
    ("django-pgbouncer", "read-only"): {"only": "in_transaction", "stride": 3},
    ("sqlalchemy-scoped", "exhausted-pool"): {"only": "atomic_job", "stride": 5},
    ("django-replica", "promoted-standby"): {"only": "atomic_job", "stride": 5},
    ("celery-redis", "stalled-broker"): {"only": "delay_task", "stride": 5},
}
"""The statements at which the slow tests inject each fault.  ``tox -e contract`` tries all."""


@slow
class GuaranteeTests(SynchronousTestCase):
    """Has a test for each setup."""


@slow
class FaultTests(SynchronousTestCase):
    """Has a test for each sample."""


def add_test(case, name, setup, fault, **options):
    def test(self):
        result = run(setup, fault, **options)
        if result.failures:
            error = TimedOut if result.timeouts == len(result.failures) else self.failureException
            raise error("\n\n".join(result.failures))
        self.assertGreater(result.passed, 0)

    test.__name__ = name.replace("-", "_")
    setattr(case, test.__name__, test)


for setup in SETUPS:
    add_test(GuaranteeTests, f"test_guarantees_hold_in_{setup}", setup, NO_FAULT)

for (setup, fault), options in SAMPLES.items():
    add_test(FaultTests, f"test_{setup}_survives_{fault}", setup, fault, **options)
