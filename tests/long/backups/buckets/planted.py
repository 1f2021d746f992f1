"""Bugs that only a bucket can show, and the steps that make each of them lose data."""

import time
from http import HTTPStatus

from tests.long.backups.buckets.situations import returning_to_running_worker, rolled_back_vnode
from tests.long.backups.edits import Edit
from tests.long.backups.load import send_all
from tests.long.backups.orders.commands import begin
from tests.long.backups.planted import Bug
from tests.long.backups.situations import let_timestamps_settle, write_until_pruned
from tests.long.backups.tenants import Tenant
from tests.support.waiting import wait_until

TENANT = Tenant(1, "file")


def _hold_next_manifest(site, is_overtaking=False):
    """Write, and return the next manifest's PUT, whose attempts all end without a reply.

    If it ``is_overtaking``, it arrives just before the PUT of another manifest with its number.
    """
    proxy = site.proxy
    held = []

    def handle(request):
        if request.is_conditional and f"/{TENANT.vnode}/" in request.path:
            if not held or request.body == held[0].body:
                held.append(request)
                return None
            if is_overtaking and request.path == held[0].path:
                proxy.forward(held[0])
        return proxy.forward(request)

    let_timestamps_settle(site)  # so that only the write causes a manifest
    proxy.handle = handle
    send_all(site, "write", [TENANT])
    return wait_until(lambda: held, "a manifest")[0]


def late_put_takes_the_number(site):
    """The manifest of a failed pass appears after all, in the place of the next pass's."""
    begin(site, "a")
    _hold_next_manifest(site, is_overtaking=True)
    send_all(site, "write", [TENANT])
    site.restores.expect_every_write()


def late_put_under_pruned_number(site):
    """A lost machine's last PUT looks like the end of its tenure, but its chunks are gone."""
    begin(site, "a")
    late = _hold_next_manifest(site)
    lost = site.workers["a"]
    lost.kill()
    before = "--before", time.time(), "--vnode", TENANT.vnode
    name = f"{TENANT.vnode}/{late.path.rpartition('/')[2]}"
    prefix = f"{name.removesuffix('.json')}-"
    chunks = [each for each in site.stored() if each.startswith(prefix)]
    site.replace(lost)
    site.restores.wait_until_current()
    write_until_pruned(site, [name, *chunks], [TENANT])
    let_timestamps_settle(site)  # until the pruning has finished
    assert site.proxy.forward(late).status == HTTPStatus.OK, "the number is not free"
    site.restores.restore(*before)
    site.workers["a"].kill()  # or it could remember the manifest that had this number before
    site.add("a")
    newest, _ = site.restores.reader().choose(TENANT.vnode)
    write_until_pruned(site, [f"{TENANT.vnode}/{newest.number}.json"], [TENANT])
    site.restores.restore(*before)


BUGS = {
    "other-bytes": Bug(
        "a failed PUT counts as a success because the object exists",
        late_put_takes_the_number,
        [Edit("shared/bucket_store.py", "self.read(name) == data", "bool(self.read(name))")],
    ),
    "stray-read": Bug(
        "a restore can choose a stray",
        late_put_under_pruned_number,
        [Edit("shared/restoring.py", "not newest.follows(found.number, found.time)", "False")],
    ),
    "stray-kept": Bug(
        "pruning keeps a stray instead of a tenure's last manifest",
        late_put_under_pruned_number,
        [Edit("child_process/pruning.py", "latest.follows(it.number, it.time)", "True")],
    ),
    # The first edit alone only wastes a pass, because the listing after the PUT exposes it.
    "remembered-listing": Bug(
        "a listing is remembered beyond its ownership, and replaces the one after a PUT",
        returning_to_running_worker,
        [
            Edit("child_process/main.py", "known is None or known.owner != owner", "known is None"),
            Edit(
                "child_process/manifests.py",
                "self._list_expecting(self.number)",
                "Listed([*self._listed.manifests, self.number],"
                " self._listed.chunks | dict.fromkeys(self._new, self.number), {})",
            ),
        ],
    ),
    "remembered-chunks": Bug(
        "the names of stored chunks are remembered beyond their ownership",
        rolled_back_vnode,
        [
            Edit(
                "child_process/manifests.py",
                "self._names = _by_digest(orphans)",
                "self._names = vars(folder.store).setdefault(folder.path, {})",
            )
        ],
    ),
}
