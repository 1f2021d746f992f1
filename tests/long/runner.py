"""The command line and the verdict, which are the same for all long runs.

A check is a pair of a promise, and whether it holds.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import traceback
from contextlib import contextmanager
from pathlib import Path


class Parser(argparse.ArgumentParser):
    """The positional arguments choose some of the ``scenarios``; the default is all of them."""

    def __init__(self, description, scenarios=()):
        self.module = sys.modules["__main__"].__spec__.name.removesuffix(".__main__")
        super().__init__(
            f"python -m {self.module}",
            description=description,
            formatter_class=argparse.RawDescriptionHelpFormatter,
        )
        self._scenarios = list(scenarios)
        self._sizes = {}
        if scenarios:
            self.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(scenarios))

    def add_size(self, option, scenario, default, meaning):
        """Add an option that ``sizes[scenario]`` of the result has as a keyword argument."""
        text = f"{scenario}: {meaning} [{default}]"
        action = self.add_argument(option, type=int, default=default, metavar="N", help=text)
        self._sizes[action.dest] = scenario

    def parse_args(self):
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # which stops all servers
        asked = super().parse_args()
        asked.scenarios = getattr(asked, "scenarios", None) or self._scenarios
        if unknown := set(asked.scenarios).difference(self._scenarios):
            self.error(f"there is no scenario {', '.join(sorted(unknown))}")
        asked.sizes = {scenario: {} for scenario in self._scenarios}
        for name, scenario in self._sizes.items():
            asked.sizes[scenario][name] = getattr(asked, name)
        return asked


class Report:
    """Prints checks.  If one has failed, the process exits with 1 after the ``with`` block."""

    def __init__(self):
        self.count, self.failures = 0, []

    def __enter__(self):
        return self

    def __exit__(self, kind, *raised):
        if kind is None:
            print(
                f"{len(self.failures)} of {self.count} checks have failed", *self.failures, sep="\n"
            )
            if self.failures:
                sys.exit(1)

    def check(self, checks):
        for promise, holds in checks:
            print("ok:" if holds else "FAILED:", promise, flush=True)
            self.count += 1
            if not holds:
                self.failures.append(promise)

    @contextmanager
    def scenario(self, name):
        """Yield a directory for data and logs, which is kept only after a failure.

        An exception counts as a failed check, so that it does not hide the later scenarios.
        """
        directory, before = Path(tempfile.mkdtemp(prefix=f"uring-{name}-")), len(self.failures)
        print(f"== {name} (logs: {directory})", flush=True)
        try:
            yield directory
        except Exception as error:
            traceback.print_exc()
            self.check([(f"{name} raised {type(error).__name__}", False)])
        if len(self.failures) > before:
            _print_logs(directory)
        else:
            shutil.rmtree(directory)


def _print_logs(directory):
    for log in sorted(directory.glob("*.log")):
        if not log.name.startswith("node-") and log.stat().st_size:
            print(f"The end of {log.name}:", log.read_text(errors="replace")[-5000:], sep="\n")


def none_of(what, found):
    """Return the check that nothing was found.  It shows the first twenty findings."""
    found = list(found)
    return "\n  ".join(map(str, [f"{what}: {len(found) or 'none'}", *found[:20]])), not found


def spread(seconds):
    ordered = sorted(seconds)
    median, most = ordered[len(ordered) // 2], ordered[len(ordered) * 99 // 100]
    return f"{median:.3f} s (median), {most:.3f} s (99 %), {ordered[-1]:.3f} s at most"
