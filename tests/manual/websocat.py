"""A stand-in for websocat, for machines without it.  It has only the options that the pages use."""

import shlex
import shutil
import sys
from argparse import ArgumentParser
from contextlib import suppress
from itertools import islice
from pathlib import Path

from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect


def install(folder: Path) -> None:
    """Create the command ``websocat`` in ``folder``.  It runs the real one if PATH has it."""
    real = shutil.which("websocat")
    words = [real] if real else [sys.executable, __file__]
    folder.mkdir(exist_ok=True)
    command = folder / "websocat"
    command.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    command.chmod(0o755)


def main() -> None:
    parser = ArgumentParser(prog="websocat", allow_abbrev=False)
    # Without -n, the real one closes the socket at the end of its input, and may miss the replies.
    parser.add_argument("-n", action="store_true", required=True)
    parser.add_argument("-1", dest="limit", action="store_const", const=1)
    parser.add_argument("--max-messages-rev", dest="replies", type=int)
    parser.add_argument("url")
    options = parser.parse_args()
    with connect(options.url) as socket, suppress(ConnectionClosed):
        for line in islice(sys.stdin, options.limit):
            socket.send(line)
        for message in islice(socket, options.limit or options.replies):
            print(message, flush=True)


if __name__ == "__main__":
    main()
