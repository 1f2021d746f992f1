"""``tox -e fuzz``: coverage-guided fuzzing of every decoder by atheris, for some seconds each."""

import multiprocessing
import os
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from importlib import import_module
from pathlib import Path
from random import Random
from typing import Any

from tests.long.runner import Parser, Report

SECONDS = 10
"""For each target, if it is not said otherwise."""


def mutated(good: bytes, random: Any) -> bytes:
    """Return ``good`` with up to four changes."""
    data = bytearray(good)
    for _ in range(random.randint(1, 4)):
        start = random.randint(0, len(data))
        end = min(len(data), start + random.choice((0, 1, 1, 2, 8)))
        kind = random.randint(0, 3)
        if kind == 0:
            del data[start:end]
        elif kind == 1:
            data[start:start] = data[start:end]
        elif kind == 2:
            data[start:start] = bytes(random.choice((0, 1, 127, 128, 255)) for _ in range(2))
        elif end > start:
            data[start] ^= 1 << random.randint(0, 7)
    return bytes(data)


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("--seconds", type=int, default=SECONDS, help="for each target")
    parser.add_argument("--target", help="this one only")
    asked = parser.parse_args()
    try:
        atheris = import_module("atheris")
    except ImportError:
        print("SKIPPED: atheris is not installed here; hypothesis fuzzes in the tests all the same")
        return
    with atheris.instrument_imports(include=["uring"]):
        from tests.long.fuzz.targets import TARGETS
    if asked.target:
        _fuzz(atheris, TARGETS[asked.target], asked.seconds)
        return
    with Report() as report:
        for name, target in TARGETS.items():
            code, output = _run_forked(partial(_fuzz, atheris, target, asked.seconds))
            summary = " ".join(line for line in output.splitlines() if line.startswith("Done "))
            report.check([(f"{name}: {output if code else summary}", not code)])


def _run_forked(function: Callable[[], None]) -> tuple[int | None, str]:
    """Return the exit code and the output of a child process that calls ``function``.

    Each target needs a process, because libFuzzer exits when it is done.  A fork inherits the
    instrumented modules, which take longer to import than a target takes to fuzz.
    """

    def run() -> None:
        for stream in (sys.stdout, sys.stderr):
            os.dup2(output.fileno(), stream.fileno())
        function()

    with tempfile.TemporaryFile() as output:
        child = multiprocessing.get_context("fork").Process(target=run, daemon=True)
        child.start()
        child.join()
        output.seek(0)
        return child.exitcode, output.read().decode(errors="replace")


def _fuzz(atheris: Any, target: Any, seconds: int) -> None:
    """Fuzz one target in this process, which atheris ends."""
    random = Random(1)
    with tempfile.TemporaryDirectory() as corpus:
        for number, good in enumerate(target.good):
            for copy in range(20):
                data = mutated(good, random) if copy else good
                Path(corpus, f"{number}-{copy}").write_bytes(data)
        options = [f"-max_total_time={seconds}", "-timeout=10", "-rss_limit_mb=1024"]
        options += [f"-artifact_prefix={tempfile.gettempdir()}/uring-fuzz-", corpus]
        atheris.Setup(["fuzz", *options], target.run)
        atheris.Fuzz()


if __name__ == "__main__":
    main()
