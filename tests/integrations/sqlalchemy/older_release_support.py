"""Runs the code of the latest release on a test's database and node."""

import os
import subprocess
import sys

from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.support.waiting import TEST_SECONDS

PROGRAM = """
import sys, uring
from sqlalchemy import MetaData, create_engine
from sqlalchemy.orm import Session, sessionmaker
from uring.client.sync import Client
from uring.integrations.sqlalchemy import Database

url, endpoint, source, statements = sys.argv[1:]
assert uring.__file__.startswith(source)
engine = create_engine(url)
database = Database(Client(endpoint), sessionmaker(engine), MetaData())
timers = database.timers("reminders")
with engine.begin() as connection, Session(connection) as session:
    exec(statements)
    session.commit()
"""


class OlderReleaseTestCase(OutboxTestCase):
    source: str
    """The result of ``older_source``, which a test sets before it uses that release."""

    def in_older_release(self, *statements):
        """Run ``statements`` in a transaction whose rows are not relayed."""
        arguments = self.url, self.node.endpoint, self.source, "\n".join(statements)
        subprocess.run(
            [sys.executable, "-c", PROGRAM, *arguments],
            env=os.environ | {"PYTHONPATH": self.source},
            check=True,
            timeout=TEST_SECONDS,
        )
