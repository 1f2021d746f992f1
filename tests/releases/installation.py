"""Installs releases in virtual environments of their own."""

import subprocess
import sys
import venv
from pathlib import Path

from contrib import ROOT

ENVIRONMENTS = Path(sys.prefix) / "releases"


def install_release(release, environments=ENVIRONMENTS):
    """Install the release from git, unless this was done before, and return its interpreter."""
    directory = environments.absolute() / release.commit
    python = directory / "bin" / "python"
    installed = directory / "installed"
    requirements = [f"git+{ROOT.as_uri()}@{release.commit}"]
    if release.has_outbox:
        requirements.append("sqlalchemy[asyncio]")
    if not installed.exists() or installed.read_text().splitlines() != requirements:
        print(f"installing {release.name} in {directory}", flush=True)
        venv.create(directory, clear=True, symlinks=True, with_pip=True)
        command = [python, "-I", "-m", "pip", "install", "--quiet"]
        subprocess.run([*command, *requirements], check=True)
        installed.write_text("\n".join(requirements))
    return python
