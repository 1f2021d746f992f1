"""What an application can safely do with a database that nobody else has opened."""

import shutil
from contextlib import ExitStack

from tests.long.databases import ledger
from tests.long.databases.libraries import ERRORS, run
from tests.support.waiting import WAIT_SECONDS

OPERATIONS = ("rename", "copy", "replace", "recreate", "change_mode")


class Application(ExitStack):
    """It has one ledger in a new ``folder``, which it deletes at the end."""

    def __init__(self, folder, connect, size, mode="WAL"):
        super().__init__()
        self.path = folder / "one.db"
        self.mode = mode
        self.commits = 0
        self._other = folder / "other.db"
        self._connect = connect
        self._size = size
        self._db = None
        folder.mkdir()
        self.callback(shutil.rmtree, folder)
        self._connection = self.enter_context(ExitStack())
        self._create()

    def write(self):
        """Commit, and leave the connection open."""
        ledger.commit(self._open())
        self.commits += 1

    def perform(self, operation):
        """Commit, and run one of OPERATIONS.  Return a text if it has gone wrong."""
        try:
            self.write()
            getattr(self, f"_{operation}")()
        except ERRORS as error:
            return f"it has failed: {error}"
        return self.find_harm()

    def find_harm(self):
        leftovers = [each.name for each in self.path.parent.iterdir() if each != self.path]
        fault = ledger.find_fault(self._connect, self.path, self.commits)
        return fault or (f"it has left {leftovers}" if leftovers else None)

    @property
    def _timeout(self):
        """Only without WAL may the backup make a writer wait."""
        return 0 if self.mode == "WAL" else WAIT_SECONDS

    def _open(self):
        if self._db is None:
            self._db = self._connection.enter_context(self._connect(self.path, self._timeout))
        return self._db

    def _close(self):
        self._connection.close()
        self._db = None

    def _create(self):
        ledger.create(self._open(), self._size, self.mode, self.commits)
        self._close()

    def _rename(self):
        self._close()
        self.path.rename(self._other)
        self._use_other()

    def _copy(self):
        self._close()
        shutil.copyfile(self.path, self._other)
        self.path.unlink()
        self._use_other()

    def _use_other(self):
        previous = self.path
        self.path = self._other
        self._other = previous

    def _replace(self):
        run(self._db, "VACUUM INTO ?", str(self._other))
        self._close()
        self._other.replace(self.path)
        with self._connect(self.path, WAIT_SECONDS) as db:  # the new file never has WAL
            run(db, f"PRAGMA journal_mode = {self.mode}")

    def _recreate(self):
        self._close()
        self.path.unlink()
        self._create()

    def _change_mode(self):
        self.mode = "DELETE" if self.mode == "WAL" else "WAL"
        assert run(self._db, f"PRAGMA journal_mode = {self.mode}") == self.mode.lower()
        run(self._db, f"PRAGMA busy_timeout = {self._timeout * 1000:.0f}")
        self.write()
        self._close()
