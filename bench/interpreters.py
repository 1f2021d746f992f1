"""Describes a Python interpreter, because its build affects the nodes' speed."""

import subprocess

_PROGRAM = """
import platform, sysconfig
print(platform.python_version(), sysconfig.get_config_var("CONFIG_ARGS"))
"""
_OPTIMIZATIONS = {"PGO": "--enable-optimizations", "LTO": "--with-lto"}


def describe_python(program: str) -> str:
    """Return the version and the optimizations.

    The text names its source, because Debian builds the program and libpython separately, and its
    sysconfig describes only the library.
    """
    output = subprocess.check_output([program, "-c", _PROGRAM], text=True)
    version, _, options = output.partition(" ")
    found = (name if option in options else f"no {name}" for name, option in _OPTIMIZATIONS.items())
    return f"Python {version} (sysconfig: {', '.join(found)})"
