"""Hypothesis' settings, and the number of examples that a property test tries."""

import os

from tests.selection import FEW_EXAMPLES_VARIABLE

try:
    from hypothesis import HealthCheck, settings
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"{error}.  Run bin/test, which installs what the tests need.  It also accepts the names "
        "of tests, as in: bin/test tests.raft_node.raft"
    ) from None

FEW_EXAMPLES = 5


def examples(count: int) -> int:
    """Return ``count``, or only a few during the quick tests."""
    return min(count, FEW_EXAMPLES) if os.environ.get(FEW_EXAMPLES_VARIABLE) else count


def configure_hypothesis() -> None:
    # How long an example takes says something about the machine, not about uring.
    settings.register_profile(
        "uring",
        max_examples=examples(100),
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
        print_blob=True,
    )
    settings.load_profile("uring")
