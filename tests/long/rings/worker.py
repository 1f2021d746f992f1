"""A worker process: ``python -m tests.long.rings.worker KIND NAME PORT``."""

import asyncio
import logging
import sys
from functools import partial

from tests.long.rings import TTL_SECONDS

KINDS = ("twisted", "blocking", "asyncio")


def main(kind, name, port):
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    # A worker imports only its own client, as a real program does.
    if kind == "twisted":
        from twisted.internet.task import react
        from twisted.logger import STDLibLogObserver, globalLogBeginner

        from examples.sharded_store import service

        globalLogBeginner.beginLoggingTo([STDLibLogObserver()], redirectStandardIO=False)
        react(partial(service.main, ttl=TTL_SECONDS), (name, port))
    elif kind == "blocking":
        from tests.long.rings import with_blocking

        with_blocking.main(name, int(port))
    else:
        from tests.long.rings import with_asyncio

        asyncio.run(with_asyncio.main(name, int(port)))


if __name__ == "__main__":
    main(*sys.argv[1:])
