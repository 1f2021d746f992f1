"""Starts the backup's child process.

Keep this module's name and arguments: a running worker of the previous release starts it by name,
even after the package was upgraded.
"""

import sys

from uring.client.named_rings.backups.child_process.main import main

if __name__ == "__main__":
    main(*sys.argv[1:])
