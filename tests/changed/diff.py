"""The files that have changed, according to git."""

import subprocess
from dataclasses import dataclass
from pathlib import Path


class GitError(Exception):
    pass


@dataclass(frozen=True)
class Change:
    """A file's text before and after a change.  It is empty if the file is missing or not Python.

    A renamed file counts as two changes, because tests may still use its old name.
    """

    path: str
    before: str = ""
    after: str = ""


def changes(root: Path, commits: str) -> list[Change]:
    """Compare the working tree with a commit, or the two commits of a range ``A..B``."""
    _git(root, "ls-files", "--error-unmatch", ".", problem=f"{root} is not a git checkout")
    first, is_range, last = commits.partition("..")
    old = _resolve(root, first)
    new = _resolve(root, last) if is_range else None
    compared = [old, new] if new else [old]
    paths = _git(root, "diff", "--name-only", "--no-renames", "--relative", "-z", *compared, "--")
    if new is None:
        paths += _git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return [
        Change(path, _python_text(root, path, old), _python_text(root, path, new))
        for path in sorted(set(paths.split("\0")) - {""})
    ]


def _resolve(root: Path, commit: str) -> str:
    revision = f"{commit or 'HEAD'}^{{commit}}"
    problem = f"{commit or 'HEAD'!r} is not a commit in this repository"
    return _git(root, "rev-parse", "--verify", revision, problem=problem).strip()


def _python_text(root: Path, path: str, commit: str | None) -> str:
    if not path.endswith(".py"):
        return ""
    try:
        if commit is None:
            return (root / path).read_text("utf-8", "replace")
        return _git(root, "show", f"{commit}:./{path}")
    except GitError, FileNotFoundError:
        return ""  # the change adds or deletes the file


def _git(root: Path, *arguments: str, problem: str = "") -> str:
    try:
        result = subprocess.run(
            ["git", *arguments], cwd=root, capture_output=True, encoding="utf-8", errors="replace"
        )
    except FileNotFoundError:
        raise GitError("git is not installed") from None
    if result.returncode != 0:
        raise GitError(problem or result.stderr.strip())
    return result.stdout
