"""Workers of the latest release and of this checkout share one backup, under load."""

from tests.long.backups.load import busy_tenants, repeating, send_all
from tests.releases.catalog import LATEST
from tests.support.older_release import older_source
from uring import __version__

RELEASE = LATEST.version


class Mixed:
    def __init__(self, site):
        self._site = site
        self._checkout = site.source

    def _use(self, version):
        self._site.source = older_source(version) if version == RELEASE else self._checkout

    def restore_with_both(self):
        send_all(self._site, "write")
        for version in (RELEASE, __version__):
            self._use(version)
            self._site.restores.expect_every_write()
            self._site.restores.check()

    def start(self, name, version):
        site = self._site
        self._use(version)
        worker = site.start_worker(name)
        worker.wait_until_joined()
        assert worker.output.rpartition("joined with uring ")[2].startswith(version)
        site.wait_until_balanced()
        self.restore_with_both()

    def remove(self, name):
        self._site.remove(name)
        self.restore_with_both()

    def restart(self, name, version):
        self._site.workers[name].stop()
        self.start(name, version)

    def lose_disk(self, name, version):
        site = self._site
        site.workers[name].kill()
        self._use(version)
        site.replace(site.workers[name])
        self.restore_with_both()


def mixed_releases(site):
    mixed = Mixed(site)
    mixed.start("a", RELEASE)
    with busy_tenants(site), repeating(site.restores.restore_any_vnode):
        mixed.start("b", __version__)
        mixed.remove("a")
        mixed.start("c", RELEASE)  # it receives vnodes whose backups have patches
        mixed.remove("b")
        mixed.start("d", RELEASE)
        for name in ("c", "d"):
            mixed.restart(name, __version__)
        mixed.restart("c", RELEASE)
        # Each release takes over files that the other one has backed up.
        mixed.lose_disk("d", RELEASE)
        mixed.lose_disk("c", __version__)
    patched = site.restores.patched
    yield f"{patched} restored states had patches", patched > 0


def only_worker_upgraded(site):
    """No worker of the release is left to vouch for its backup."""
    mixed = Mixed(site)
    mixed.start("a", RELEASE)
    for version in (__version__, RELEASE, __version__):
        mixed.restart("a", version)
    mixed.start("b", __version__)
