"""Hypothesis' settings, and the number of examples that a property test tries."""

import os
import sys
from pathlib import Path

from tests.selection import FEW_EXAMPLES_VARIABLE

try:
    from hypothesis import HealthCheck, settings, strategies
    from hypothesis.configuration import set_hypothesis_home_dir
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
    # Each of trial's workers starts in an empty folder, and would spend seconds to fill its caches.
    set_hypothesis_home_dir(Path(__file__).absolute().parents[2] / ".hypothesis")
    # In CI, a change must not fail because of a new example that has nothing to do with it.
    is_repeatable = bool(os.environ.get("CI"))
    if is_repeatable or os.environ.get(FEW_EXAMPLES_VARIABLE):
        _skip_search_for_constants()
    # How long an example takes says something about the machine, not about uring.
    settings.register_profile(
        "uring",
        max_examples=examples(100),
        derandomize=is_repeatable,
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
        print_blob=True,
    )
    settings.load_profile("uring")


def cache_characters() -> None:
    """Let Hypothesis store its table of characters, before several workers compute it at once."""
    strategies.text().validate()


def _skip_search_for_constants() -> None:
    """Keep Hypothesis from parsing all of uring, which takes longer than the few examples.

    The constants would also make a test's examples depend on what earlier tests have imported.
    No setting does this.  If a release renames these internals, the tests only become slower.
    """
    if providers := sys.modules.get("hypothesis.internal.conjecture.providers"):
        providers.is_local_module_file = lambda path: False
