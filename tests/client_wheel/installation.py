"""Builds the client's wheel and installs it in a new environment, once for each run."""

import os
import subprocess
import sys
import venv

from twisted.trial.unittest import SkipTest

from contrib import ROOT
from tests.support.package_index import NO_INDEX
from tests.support.shared_folders import built_once

PROJECT = ROOT / "uring-client"


def environment():
    """Return this process's variables, without the path that leads to the checkout."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}


def run(*words):
    done = subprocess.run(words, env=environment(), cwd="/", capture_output=True, text=True)
    if done.returncode and any(sign in done.stderr for sign in NO_INDEX):
        raise SkipTest(f"pip cannot fetch packages here: {done.stderr.splitlines()[-1]}")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def pip(*words):
    return run(sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet", *words)


def wheel(project):
    def build(folder):
        pip("wheel", "--no-deps", "--wheel-dir", folder, project)

    name = "client-wheel" if project == PROJECT else "wheel"
    (found,) = built_once(name, build).glob("*.whl")
    return found


def installed():
    """Return the Python of an environment with nothing but the wheel and its dependencies."""

    def install(folder):
        venv.create(folder)
        pip("--python", folder / "bin" / "python", "install", "--only-binary=:all:", wheel(PROJECT))

    return built_once("client-environment", install) / "bin" / "python"
