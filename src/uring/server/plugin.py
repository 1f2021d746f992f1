"""The plugin for twist and twistd.  It delays importing the service until options are parsed."""

import gc
import io
import os
import sys
from typing import Any

from attrs import asdict
from twisted.application.service import IService
from twisted.python.usage import UsageError

from uring.utils.inputs.escaping import one_line
from uring.utils.system.windows import refuse_windows

# This must precede the import of the node's modules, which need POSIX.
refuse_windows("uring: a node", SystemExit)

from uring.server import options as of_a_node  # noqa: E402
from uring.server.twistd.names import name_pidfile  # noqa: E402

__all__ = ["Options", "makeService"]


class Options(of_a_node.Options):
    """The command line of ``twist uring`` and ``twistd -n uring``."""

    parent: Any

    def parseOptions(self, options: Any = None) -> None:
        """Parse the options, and report a usage error in a single line.

        twist and twistd would otherwise bury the error in their full help text.
        """
        try:
            super().parseOptions(options)
        except UsageError as problem:
            if self.parent is None:  # not run by twist or twistd
                raise
            print(f"uring: {one_line(str(problem))}", file=sys.stderr)
            is_twist = type(self.parent).__name__ == "TwistOptions"
            is_check = "check-config" in self.names_in(list(options or ()))
            raise SystemExit(os.EX_USAGE if is_twist and not is_check else 1) from None

    def postOptions(self) -> None:
        """Print any warnings.  With --check-config, run the startup checks and exit."""
        super().postOptions()
        name_pidfile(self.parent, self.settings.node_id)
        for text in self.warnings:
            print(f"uring: warning: {one_line(text)}", file=sys.stderr)
        if self["check-config"]:
            from twisted.internet import reactor

            from uring.etcd_engine.address import without_password
            from uring.server.startup_checks import backup_problem, problems

            if isinstance(sys.stdout, io.TextIOWrapper):  # the locale may be ASCII
                sys.stdout.reconfigure(errors="backslashreplace")
            for name, value in asdict(self.settings, recurse=False).items():
                shown = without_password(value) if name == "engine" and value else value
                print(f"{name} = {shown!r}")
            warning = backup_problem(self.settings)
            if warning is not None:
                print(f"uring: warning: no backups can be made: {warning}", file=sys.stderr)
            found = problems(
                self.settings,
                reactor,
                lambda text: print(f"uring: warning: {text}", file=sys.stderr),
            )
            for problem in found:
                print(f"uring: {one_line(problem)}", file=sys.stderr)
            raise SystemExit(1 if found else 0)


def makeService(options: Options) -> IService:
    """Return the node as a Twisted service.  Called by ``twist`` and ``twistd``."""
    # The node does not use autobahn's native code, which parses C declarations when it is imported.
    os.environ["AUTOBAHN_USE_NVX"] = "0"
    # Disable the garbage collector during the import.  Collections would take a tenth of the
    # startup time and free nothing, because modules never become garbage.
    gc.disable()
    try:
        from uring.server import process
    finally:
        gc.freeze()
        gc.enable()
    return process.makeService(options)
