"""Decorators that skip the tests of Linux's own features on other systems.

They look for the feature, because tests see Linux in ``sys.platform`` under the imitation of macOS.
"""

import os
import socket
from unittest import skipUnless


def _can_bind(host):
    try:
        socket.create_server((host, 0)).close()
    except OSError:
        return False
    return True


HAS_PROCFS = os.path.exists("/proc/self/stat")

needs_procfs = skipUnless(HAS_PROCFS, "needs Linux's /proc")
needs_witness = skipUnless(HAS_PROCFS, "needs the witness, which only runs on Linux")
needs_loopback_range = skipUnless(_can_bind("127.0.0.2"), "needs the address 127.0.0.2")


def needs(module, name):
    return skipUnless(hasattr(module, name), f"needs {module.__name__}.{name}")
