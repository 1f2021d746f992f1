"""Imports modules once, and then forks a Python process for each request.

    python fork_server.py DESCRIPTOR MODULE ...

A request is a JSON message on the socket DESCRIPTOR.  It carries the new process's standard streams
and a pipe, to which that process writes its ID.  The server exits when the socket closes.
"""

import gc
import json
import os
import pkgutil
import runpy
import socket
import sys
import threading
from importlib import import_module
from itertools import takewhile

REQUEST_BYTES_MAX = 1 << 20


def preload(names):
    """Import the modules.  A name such as ``package.*`` stands for all modules of a package."""
    gc.disable()
    for name in names:
        module = import_module(name.removesuffix(".*"))
        if name.endswith(".*"):
            for each in pkgutil.walk_packages(module.__path__, f"{module.__name__}."):
                import_module(each.name)
    gc.freeze()  # a collection would copy every page in every fork
    gc.enable()
    if "twisted.internet.reactor" in sys.modules or threading.active_count() > 1:
        sys.exit("an import has created a reactor or a thread, which forks cannot share")


def fork_orphan():
    """Fork a process for the client to adopt.  Return True in it, once it has been adopted."""
    gate, gate_keeper = os.pipe()
    if intermediate := os.fork():
        os.waitpid(intermediate, 0)
    elif os.fork():
        os._exit(0)
    os.close(gate_keeper)
    if not intermediate:
        os.read(gate, 1)
    os.close(gate)
    return not intermediate


def serve(connection):
    """Return a request and its descriptors, but only in the process that was forked for it."""
    connection.send(b"ready")
    while True:
        message, descriptors, _, _ = socket.recv_fds(connection, REQUEST_BYTES_MAX, 4)
        if not message:
            os._exit(0)
        if fork_orphan():
            return json.loads(message), descriptors
        for each in descriptors:
            os.close(each)


def run(request, descriptors):
    *streams, reply = descriptors
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    if request["has_own_session"]:
        os.setsid()
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.orig_argv = request["command"]
    options = list(takewhile({"-P", "-m"}.__contains__, sys.orig_argv[1:]))
    program, *arguments = sys.orig_argv[1 + len(options) :]
    sys.argv[:] = [program, *arguments]  # twist has kept a reference to this list
    sys.path[:] = dict.fromkeys([*request["path"], *sys.path])
    if "-P" not in options:
        sys.path.insert(0, os.getcwd())
    os.write(reply, b"%d" % os.getpid())
    os.close(reply)
    if "-m" in options:
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    else:
        runpy.run_path(program, run_name="__main__")


def main():
    del sys.path[0]  # this file's folder
    preload(sys.argv[2:])
    with socket.socket(fileno=int(sys.argv[1])) as connection:
        request, descriptors = serve(connection)
    run(request, descriptors)


if __name__ == "__main__":
    main()
