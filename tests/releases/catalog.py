"""Reads releases.toml, and knows where each release's records are."""

import tomllib
from dataclasses import dataclass
from pathlib import Path

LIST = Path(__file__).with_name("releases.toml")
FIXTURES = Path(__file__).with_name("fixtures")
API_RECORDS = Path(__file__).parents[1] / "compat" / "releases"
API_CHECKSUMS = API_RECORDS.with_suffix(".sha256")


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
    def api_record(self):
        return API_RECORDS / f"{self.name}.txt"

    @property
    def cluster_sample(self):
        return FIXTURES / f"{self.commit}.tar.xz"

    @property
    def application_sample(self):
        return FIXTURES / f"{self.commit}-application.tar.xz"

    @property
    def ring_sample(self):
        return FIXTURES / f"{self.commit}-ring.tar.xz"


def read_releases(path=LIST):
    return [Release(**entry) for entry in tomllib.loads(path.read_text())["release"]]


RELEASES = read_releases()
BY_NAME = {release.name: release for release in RELEASES}
FORMAT_1 = RELEASES[0]
FORMAT_2 = RELEASES[1]
"""The first release of each storage format."""
