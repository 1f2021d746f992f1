"""``python -m tests.changed COMMIT FILE`` explains its choice, and writes the tests to FILE.

If nothing has changed, it does not create FILE.
"""

import sys
from pathlib import Path

from tests.changed.diff import GitError, changes
from tests.changed.rules import Reasons, Rules, without_duplicates


def explain(title: str, reasons: Reasons) -> None:
    print(title)
    for reason, tests in reasons.items():
        for test in tests:
            print(f"    {test} ({reason})")
    if not reasons:
        print("    has no tests of its own")


def main(commit: str, output: str) -> int:
    root = Path.cwd()
    try:
        changed = changes(root, commit)
    except GitError as error:
        print(f"Cannot find the changed files: {error}.", file=sys.stderr)
        return 2
    if not changed:
        print(f"Nothing differs from {commit}.  To test the last commit, use --changed HEAD~1.")
        return 0
    rules = Rules(root)
    choices = {change.path: rules.tests_for(change) for change in changed}
    if checks := rules.checks_for(changed):
        choices["All changes"] = checks
    chosen = set()
    for title, reasons in choices.items():
        explain(title, reasons)
        chosen.update(*reasons.values())
    Path(output).write_text("\n".join(without_duplicates(chosen)), "utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
