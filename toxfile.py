"""Lets tox use every Python that pyenv has installed, whichever of them is active."""

import os
from pathlib import Path
from typing import Any

from tox.plugin import impl


@impl
def tox_add_core_config(core_conf: Any, state: Any) -> None:
    """Add the interpreters to those of --discover."""
    root = Path(os.environ.get("PYENV_ROOT", "~/.pyenv")).expanduser()
    found = [str(each) for each in root.glob("versions/3.*/bin/python")]
    state.conf.options.discover = [*(state.conf.options.discover or ()), *found]
