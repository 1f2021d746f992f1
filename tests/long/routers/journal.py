"""One file in which all workers of a site note what happens, by the machine's monotonic clock."""

import json
import os
import time
from contextlib import contextmanager
from types import SimpleNamespace

_FILE = "journal"


def note(event, **details):
    """Add an entry.  A worker's current directory is that of its site."""
    origin = {"worker": os.environ["WORKER"], "pid": os.getpid(), "at": time.monotonic()}
    with open(_FILE, "a") as file:
        file.write(json.dumps({"event": event, **origin, **details}) + "\n")


@contextmanager
def noting(event, **details):
    """Note the start of the block, and its end as "EVENT over"."""
    note(event, **details)
    try:
        yield
    finally:
        note(f"{event} over", **details)


def entries(site, event):
    file = site.directory / _FILE
    lines = file.read_text().split("\n")[:-1] if file.exists() else []
    found = (json.loads(line) for line in lines if line.startswith(f'{{"event": "{event}",'))
    return [SimpleNamespace(**each) for each in found]


def spans(site, event):
    """Return the entries of :func:`noting`.  Each gets ``until``, which is None if it is open."""
    ends = {each.id: each.at for each in entries(site, f"{event} over")}
    return [SimpleNamespace(**vars(it), until=ends.get(it.id)) for it in entries(site, event)]
