"""Reads releases.toml, and knows where each release's records are."""

import os
import tomllib
from dataclasses import dataclass
from pathlib import Path

LIST = Path(__file__).with_name("releases.toml")
FIXTURES = Path(__file__).with_name("fixtures")
API_RECORD = Path(__file__).parents[1] / "compat" / "api.txt"
EARLY_SERVICE_SAMPLES = ("0.13.0", "0.15.1", "0.18.0")
"""The last releases before a ring's backup got claims, sequence numbers and mirrors."""
ALL_SAMPLES_VARIABLE = "TEST_ALL_SAMPLES"


def version_key(version):
    return tuple(int(part) for part in version.split("."))


@dataclass(frozen=True)
class Release:
    version: str
    commit: str
    storage_format: int
    cluster_version: int
    """0 for storage format 1, which has no cluster version."""

    def is_at_least(self, version):
        return version_key(self.version) >= version_key(version)

    @property
    def name(self):
        """The version, or the commit for the two releases that are both numbered 0.1.0."""
        return self.commit if self.version == "0.1.0" else self.version

    @property
    def has_timers(self):
        return self.is_at_least("0.4.0")

    @property
    def has_outbox(self):
        return self.is_at_least("0.5.0")

    @property
    def has_item_outbox(self):
        return self.is_at_least("0.6.0")

    @property
    def has_named_rings(self):
        return self.is_at_least("0.9.0")

    @property
    def has_service_sample(self):
        return self.version in EARLY_SERVICE_SAMPLES or self.is_at_least("0.19.1")

    @property
    def cluster_sample(self):
        return FIXTURES / f"{self.commit}.tar.xz"

    @property
    def application_sample(self):
        return FIXTURES / f"{self.commit}-application.tar.xz"

    @property
    def ring_sample(self):
        return FIXTURES / f"{self.commit}-ring.tar.xz"

    @property
    def rivals_sample(self):
        return FIXTURES / f"{self.commit}-rivals.tar.xz"

    @property
    def service_sample(self):
        return FIXTURES / f"{self.commit}-service.tar.xz"


def api_version(path=API_RECORD):
    """Return the version of the release whose API is recorded."""
    return path.read_text().partition("\n")[0].removeprefix("release ")


def read_releases(path=LIST):
    return [Release(**entry) for entry in tomllib.loads(path.read_text())["release"]]


def selected(releases):
    """Return the first release of each storage format and cluster version, and the newest.

    The long run ``samples`` selects all of them.
    """
    releases = list(releases)
    if os.environ.get(ALL_SAMPLES_VARIABLE):
        return releases
    firsts = {(it.storage_format, it.cluster_version): it for it in reversed(releases)}
    return [it for it in releases if it in (*firsts.values(), releases[-1])]


RELEASES = read_releases()
BY_NAME = {release.name: release for release in RELEASES}
LATEST = RELEASES[-1]
"""The only release whose processes must work beside those of this checkout."""
FORMAT_1 = RELEASES[0]
FORMAT_2 = RELEASES[1]
"""The first release of each storage format."""
LAST_WITH_RING_FORMAT_1 = BY_NAME["0.10.1"]
