"""A stream of uploads into one vnode, while that vnode is restored again and again."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.long.backups import RING
from tests.long.backups.load import repeating, send, send_all
from tests.long.backups.tenants import Tenant
from tests.long.runner import none_of
from tests.support.waiting import WAIT_SECONDS

STORAGE_OPTIONS = {
    "backup_exclude": ["*.part"],
    "backup_independent": ["uploads/*"],
    "backup_interval": 2,
    "backup_keep": 3600,
}
TENANT = Tenant(0, "uploads")
UPLOADS_PER_SECOND = 100
UPLOADS_PER_DELETION = 4
LIFETIME_SECONDS = 15
"""How long a deleted upload has existed.  A backup can keep only a file that a pass has copied."""
AGE_SECONDS_MAX = 30
FIRST = -1
SLOW = -2


class Uploading:
    def __init__(self, site):
        self._site = site
        self._uploaded_at = {}
        """The time of each upload whose deletion has not begun, by its number."""
        self._ages = []
        self._row_counts = []
        self._faults = []

    def run(self, seconds):
        site = self._site
        site.add("a")
        self._upload(FIRST)
        site.restores.wait_until_current()
        with repeating(self._note_age, self._restore), ThreadPoolExecutor(1) as background:
            slow = background.submit(self._upload, SLOW, min(seconds, WAIT_SECONDS) * 0.8)
            send_all(site, "write")
            rate = self._stream(seconds)
            slow.result()
        site.restores.expect_every_write()
        self._restore()
        site.restores.check()
        counts = self._row_counts
        yield f"{rate:.1f} uploads a second", rate > 0.95 * UPLOADS_PER_SECOND
        yield f"the highest age is {max(self._ages):.1f} s", max(self._ages) < AGE_SECONDS_MAX
        yield none_of(f"faults in {len(counts)} restores with {sum(counts)} rows", self._faults)
        yield f"the last restore has all {counts[-1]} rows", counts[-1] == len(self._uploaded_at)

    def _stream(self, seconds):
        """Return the uploads per second that the worker has accepted."""
        began = time.monotonic()
        count = seconds * UPLOADS_PER_SECOND
        for number in range(count):
            time.sleep(max(0, began + number / UPLOADS_PER_SECOND - time.monotonic()))
            self._upload(number)
            expired = number - LIFETIME_SECONDS * UPLOADS_PER_SECOND
            if expired >= 0 and expired % UPLOADS_PER_DELETION == 0:
                del self._uploaded_at[expired]
                self._send("delete_upload", number=expired)
        return count / (time.monotonic() - began)

    def _upload(self, number, seconds=0):
        self._send("upload", number=number, seconds=seconds)
        self._uploaded_at[number] = time.time()

    def _send(self, action, **options):
        status = send(self._site, action, TENANT, **options)
        assert status == 200, f"{action} with {options} has the status {status}"

    def _note_age(self):
        self._ages.append(time.time() - min(self._site.restores.complete_at()))
        return 1

    def _restore(self):
        site = self._site
        with TemporaryDirectory(dir=site.directory) as target:
            done = site.uring("--json", "ring", "restore", site.backup, target, "--ring", RING)
            assert not done.returncode, f"the restore has failed: {done.stdout}{done.stderr}"
            rows = TENANT.files(Path(target)).read()
            self._faults += (f"{it.name} was restored" for it in Path(target).rglob("*.part"))
        complete_at = json.loads(done.stdout)["complete_at"]
        promised = {it for it, at in self._uploaded_at.copy().items() if at < complete_at}
        self._faults += (f"row {it} is missing" for it in promised - rows.keys())
        self._faults += (f"row {it} lacks its file" for it in rows if not rows[it])
        self._row_counts.append(len(rows))
        return 1
