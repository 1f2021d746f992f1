"""The plugin for twist and twistd.  It imports the service when the options are known."""

from __future__ import annotations

import sys

from attrs import asdict
from twisted.application.service import IService

from uring.server import options as of_a_node

__all__ = ["Options", "makeService"]


class Options(of_a_node.Options):
    """The command line of ``twist uring`` and ``twistd -n uring``."""

    def postOptions(self) -> None:
        """With --check-config, check whether a node would start, and exit."""
        super().postOptions()
        if self["check-config"]:
            from twisted.internet import reactor

            from uring.server.startup_checks import backup_problem, problems

            for name, value in asdict(self.settings, recurse=False).items():
                print(f"{name} = {value!r}")
            warning = backup_problem(self.settings)
            if warning is not None:
                print(f"uring: warning: no backups can be made: {warning}", file=sys.stderr)
            found = problems(self.settings, reactor)
            for problem in found:
                print(f"uring: {problem}", file=sys.stderr)
            raise SystemExit(1 if found else 0)


def makeService(options: Options) -> IService:
    """Return the node as a Twisted service.  Called by ``twist`` and ``twistd``."""
    from uring.server import process

    return process.makeService(options)
