"""Workers of the latest release and of this checkout share one backup, under load."""

from contrib import SOURCE
from tests.long.backups.load import busy_tenants, repeating, send_all
from tests.releases.catalog import LATEST
from tests.support.older_release import older_source
from uring import __version__

RELEASE = LATEST.version


def _use(site, version):
    site.source = SOURCE if version == __version__ else older_source(version)


def _restore_with_both(site):
    send_all(site, "write")
    for version in (RELEASE, __version__):
        _use(site, version)
        site.restores.expect_every_write()
        site.restores.check()


def _start(site, name, version):
    _use(site, version)
    site.add(name)
    assert site.workers[name].output.rpartition("joined with uring ")[2].startswith(version)
    _restore_with_both(site)


def _remove(site, name):
    site.remove(name)
    _restore_with_both(site)


def _restart(site, name, version):
    site.workers[name].stop()
    _start(site, name, version)


def _lose_disk(site, name, version):
    site.workers[name].kill()
    _use(site, version)
    site.replace(site.workers[name])
    _restore_with_both(site)


def mixed_releases(site):
    _start(site, "a", RELEASE)
    with busy_tenants(site), repeating(site.restores.restore_any_vnode):
        _start(site, "b", __version__)
        _remove(site, "a")
        _start(site, "c", RELEASE)
        _remove(site, "b")
        _start(site, "d", RELEASE)
        for name in ("c", "d"):
            _restart(site, name, __version__)
        _restart(site, "c", RELEASE)
        # Each release takes over files that the other one has backed up.
        _lose_disk(site, "c", __version__)
        _lose_disk(site, "d", RELEASE)


def only_worker_upgraded(site):
    """No worker of the release is left to vouch for its backup."""
    _start(site, "a", RELEASE)
    for version in (__version__, RELEASE, __version__):
        _restart(site, "a", version)
    _start(site, "b", __version__)
