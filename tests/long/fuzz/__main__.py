"""``tox -e fuzz``: coverage-guided fuzzing of every decoder by atheris, for some seconds each."""

from __future__ import annotations

import subprocess
import sys
import tempfile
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
    if asked.target:
        _fuzz(atheris, asked.target, asked.seconds)
        return
    from tests.long.fuzz.targets import TARGETS

    with Report() as report:
        for name in TARGETS:
            words = ["-m", "tests.long.fuzz", "--target", name, "--seconds", str(asked.seconds)]
            # A process for each: libFuzzer ends its own.
            run = subprocess.run([sys.executable, *words], capture_output=True, text=True)
            said = [line for line in run.stderr.splitlines() if line.startswith("Done ")]
            details = run.stdout + run.stderr if run.returncode else " ".join(said)
            report.check([(f"{name}: {details}", not run.returncode)])


def _fuzz(atheris: Any, name: str, seconds: int) -> None:
    """Fuzz one target in this process, which atheris ends."""
    with atheris.instrument_imports(include=["uring"]):
        from tests.long.fuzz.targets import TARGETS
    target, random = TARGETS[name], Random(1)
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
