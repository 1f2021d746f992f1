"""Builds the client's wheel and installs it in a new environment, once for each process."""

import os
import subprocess
import sys
import tempfile
import venv
from functools import cache
from pathlib import Path

from twisted.trial.unittest import SkipTest

from contrib import ROOT
from tests.support.package_index import NO_INDEX

PROJECT = ROOT / "uring-client"
_ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}


def run(*words):
    done = subprocess.run(words, env=_ENVIRONMENT, cwd="/", capture_output=True, text=True)
    if done.returncode and any(sign in done.stderr for sign in NO_INDEX):
        raise SkipTest(f"pip cannot fetch packages here: {done.stderr.splitlines()[-1]}")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def pip(*words):
    return run(sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet", *words)


@cache
def directory():
    return tempfile.TemporaryDirectory(prefix="uring-client-")


@cache
def wheel(project):
    place = Path(directory().name, project.name)
    pip("wheel", "--no-deps", "--wheel-dir", place, project)
    (found,) = place.glob("*.whl")
    return found


@cache
def installed():
    """Return the Python of an environment with nothing but the wheel and its dependencies."""
    place = Path(directory().name, "environment")
    venv.create(place)
    pip("--python", place / "bin" / "python", "install", "--only-binary=:all:", wheel(PROJECT))
    return place / "bin" / "python"
