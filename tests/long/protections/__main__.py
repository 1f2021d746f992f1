"""``tox -e long -- protections [WORD]`` runs the proofs of the tests with WORD in their names.

Bugs are planted in a copy of the source code, so that the processes of a test have them, too.
"""

import inspect
import os
import re
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

from contrib import ROOT, SOURCE
from tests.long.protections.proofs import BUGS, PROOFS
from tests.long.runner import Parser
from tests.long.sim.bugs import Edit


def plant(edit: Edit, copy: Path) -> None:
    function, changed = edit.changed()
    path = copy / Path(inspect.getfile(function)).resolve().relative_to(SOURCE)
    old = inspect.getsource(function)
    indentation = old.removesuffix(old.lstrip())
    path.write_text(path.read_text().replace(old, textwrap.indent(changed, indentation)))


def trial(test: str, edits: Iterable[Edit] = ()) -> str:
    """Run a test, and return its output without the source code that tracebacks quote."""
    with TemporaryDirectory(prefix="uring-protections-") as copy:
        shutil.copytree(SOURCE / "uring", Path(copy, "uring"))
        for edit in edits:
            plant(edit, Path(copy))
        done = subprocess.run(
            [sys.executable, "-m", "twisted.trial", f"tests.{test}"],
            cwd=copy,
            env={**os.environ, "PYTHONPATH": os.pathsep.join([copy, str(ROOT), *sys.path])},
            capture_output=True,
            text=True,
            check=False,
        )
    return re.sub(r'(?m)^(  File ".*\n)    .*\n', r"\1", done.stdout + done.stderr)


def prove(test: str) -> bool:
    """Return whether a test passes as it is, and fails as expected with each of its bugs."""
    print(test, flush=True)
    output = trial(test)
    if "PASSED (successes=1)" not in output:
        print(f"  NOT PROVEN: it fails or is skipped without a bug\n{output}", flush=True)
        return False
    is_proven = True
    for bug, expected in PROOFS[test].items():
        output = trial(test, BUGS[bug])
        found = re.search(f"({expected}).{{0,100}}", output)
        if found and "\nFAILED (" in output:
            print(f"  {bug}: {found[0]}", flush=True)
        else:
            print(f"  NOT PROVEN: {bug}: expected {expected!r}\n{output}", flush=True)
            is_proven = False
    return is_proven


def main() -> int:
    parser = Parser(__doc__)
    parser.add_argument("word", nargs="?", default="", metavar="WORD")
    word = parser.parse_args().word
    results = [prove(test) for test in PROOFS if word in test]
    print(f"{sum(results)} of {len(results)} tests fail without their protections")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
