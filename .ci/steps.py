# ruff: noqa: INP001
"""Usage: .ci/run [TEST ...]

Runs exactly the command of the README's "Test" section, on the machine as it is.  Then installs the
optional programs, and runs the tests that the command has skipped, and the slow tests.  With
arguments, it only passes them to bin/test.

Finally, it retries tests whose wait for a real process or a browser has timed out: once, alone, and
only if there are at most five.  Any other failure fails the run.

The summary has each step's time, and the test modules that need the most CPU time.
build/ci/modules.txt lists all modules.
"""

import os
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

# Importing the package "tests" would hide the package managers from .ci/install.
sys.path.append("tests/runner")
import results

RETRIES_MAX = 5
MODULES_SHOWN = 20
ONLY_TESTS_FAILED = 1
"""The exit code of bin/test if nothing else has failed."""
FOLDER = Path("build/ci").absolute()
TEST = ("bin/test",)


@dataclass
class Step:
    title: str
    tests: dict[str, results.Result]
    error: int
    """The exit code, unless failed tests explain it."""
    seconds: float
    cpu_seconds: float

    def having(self, outcome):
        return [each for each in self.tests.values() if each.outcome == outcome]


def cpu_seconds():
    times = os.times()
    return times.children_user + times.children_system


def run(name, command, title=None):
    title = title or " ".join(command)
    print(f"+ {title}")
    path = FOLDER / f"{name}.jsonl"
    path.unlink(missing_ok=True)
    began, cpu_before = time.monotonic(), cpu_seconds()
    code = subprocess.call(command, env=os.environ | {"CI": "true", results.VARIABLE: str(path)})
    tests = {each.name: each for each in results.read(path)}
    step = Step(title, tests, code, time.monotonic() - began, cpu_seconds() - cpu_before)
    if code == ONLY_TESTS_FAILED and step.having(results.FAILED):
        step.error = 0
    return step


def readme_command():
    section = Path("README.md").read_text("utf-8").partition("\n## Test\n")[2].partition("\n## ")[0]
    if block := re.search(r"(?ms)^```\w*\n(.+?)\n```", section):
        return block[1]
    sys.exit(".ci/run: README.md has no command under '## Test'")


def run_everything():
    command = readme_command()
    quick = run("quick", ["bash", "-euo", "pipefail", "-c", command], command)
    yield quick
    yield run("install", [".ci/install"])
    if skipped := [each.name for each in quick.having(results.SKIPPED)]:
        workers = f"-j{os.environ.get('TEST_JOBS', 4)}"
        title = f"bin/test with the {len(skipped)} skipped tests"
        again = run("skipped", [*TEST, workers, *skipped], title)
        for name in again.tests.keys() & skipped:
            del quick.tests[name]
        yield again
    yield run("slow", [*TEST, "--slow"])


def retry_timeouts(steps):
    """Replace the results of the tests that pass now, and return their first results."""
    timeouts = [
        (step, result)
        for step in steps
        for result in step.having(results.FAILED)
        if result.timed_out and result.used_process
    ]
    if len(timeouts) > RETRIES_MAX:
        print(f"{len(timeouts)} tests have timed out, which is too many to retry.")
        return []
    flaky = []
    for number, (step, first) in enumerate(timeouts, 1):
        retry = run(f"retry-{number}", [*TEST, first.name])
        outcomes = {name: result.outcome for name, result in retry.tests.items()}
        if not retry.error and outcomes == {first.name: results.PASSED}:
            step.tests.update(retry.tests)
            flaky.append(first)
    return flaky


def report_modules(tests):
    table, path = results.module_table(tests), FOLDER / "modules.txt"
    path.write_text("".join(f"{line}\n" for line in table))
    print(f"== the heaviest test modules; {os.path.relpath(path)} has all of them")
    print(*table[: MODULES_SHOWN + 1], sep="\n")


def report(steps, flaky):
    """Print the summary, and return the exit code."""
    tests = [result for step in steps for result in step.tests.values()]
    report_modules(tests)
    print("== in total")
    for result in flaky:
        print(f"FLAKY {result.name}\n{result.details}")
    code = 0
    for step in steps:
        print(f"{step.seconds:5.0f} s  {step.cpu_seconds:5.0f} CPU s  {step.title}")
        for result in step.having(results.FAILED):
            is_internal = result.timed_out and not result.used_process
            remark = " (not retried, because it uses no other process)" if is_internal else ""
            print(f"FAILED {result.name}{remark}")
            code = code or ONLY_TESTS_FAILED
        if step.error:
            print(f"FAILED with exit code {step.error}: see above")
            code = step.error
    print(results.totals(tests))
    return code


def main(arguments):
    if arguments in (["-h"], ["--help"]):
        print(__doc__)
        return 0
    FOLDER.mkdir(parents=True, exist_ok=True)
    steps = [run("named", [*TEST, *arguments])] if arguments else list(run_everything())
    return report(steps, retry_timeouts(steps))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
