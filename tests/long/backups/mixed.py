"""Workers of an earlier release and of this checkout share one backup, under load."""

from contrib import SOURCE
from tests.long.backups.load import busy_tenants, repeating, send_all
from tests.releases.catalog import RELEASES
from tests.support.older_release import older_source
from uring import __version__

RELEASE = RELEASES[-1].name


def _use(site, version):
    site.source = SOURCE if version == __version__ else older_source(version)


def _restore_with_both(site):
    send_all(site, "write")
    for version in (site.release, __version__):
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
    _start(site, "a", site.release)
    with busy_tenants(site), repeating(site.restores.restore_any_vnode):
        _start(site, "b", __version__)
        _remove(site, "a")
        _start(site, "c", site.release)
        _remove(site, "b")
        _start(site, "d", site.release)
        for name in ("c", "d"):
            _restart(site, name, __version__)
        _restart(site, "c", site.release)
        # Each release takes over files that the other one has backed up.
        _lose_disk(site, "c", __version__)
        _lose_disk(site, "d", site.release)


def only_worker_upgraded(site):
    """No worker of the release is left to vouch for its backup."""
    _start(site, "a", site.release)
    for version in (__version__, site.release, __version__):
        _restart(site, "a", version)
    _start(site, "b", __version__)
