"""Record a release: its commit, its API, and samples of its stored data.

Samples are never overwritten, and only a newer release replaces the API record, so it is safe
to run the command again.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from dataclasses import asdict
from tempfile import TemporaryDirectory

from contrib import ROOT
from tests.releases import samples
from tests.releases.catalog import (
    API_RECORD,
    LAST_WITH_RING_FORMAT_1,
    LIST,
    Release,
    api_version,
    read_releases,
    version_key,
)
from tests.releases.installation import install_release


class Refused(Exception):
    """The commit cannot be recorded as a release."""


def git(*words):
    return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, check=True).stdout


def constant(commit, path, name):
    """Return the value of a constant in a commit's source, without quotes."""
    try:
        line = git("grep", "-h", f"^{name} = ", commit, "--", path).decode()
    except subprocess.CalledProcessError:
        raise Refused(f"{commit} does not define {name} in {path}") from None
    return line.split()[2].strip('"')


def describe(commit):
    """Return the release that the commit's source declares."""
    return Release(
        version=constant(commit, "src/uring/__init__.py", "__version__"),
        commit=commit,
        storage_format=int(constant(commit, "src/*/store/records.py", "FORMAT_VERSION")),
        cluster_version=int(constant(commit, "src/*/cluster_version.py", "VERSION")),
    )


def add_to_list(revision, path=LIST):
    """Return the release of a git revision, after appending it to the list if it is new."""
    try:
        commit = git("rev-parse", "--verify", f"{revision}^{{commit}}").decode().strip()
    except subprocess.CalledProcessError:
        raise Refused(f"{revision} is not a commit") from None
    releases = read_releases(path)
    for release in releases:
        if commit.startswith(release.commit):
            return release
    release = describe(commit[:8])
    newest = releases[-1]
    if not re.fullmatch(r"\d+\.\d+\.\d+", release.version) or newest.is_at_least(release.version):
        raise Refused(
            f"{release.commit} has the version {release.version}, but a new release needs a "
            f"version X.Y.Z above {newest.version} ({newest.commit})"
        )
    lines = [f"{name} = {json.dumps(value)}\n" for name, value in asdict(release).items()]
    with path.open("a") as file:
        file.writelines(["\n[[release]]\n", *lines])
    return release


def list_api(release):
    """Return the API as the release's own code lists it, from that release's manual."""
    with TemporaryDirectory() as tree:
        subprocess.run(["tar", "-x", "-C", tree], input=git("archive", release.commit), check=True)
        environment = os.environ | {"PYTHONPATH": os.path.join(tree, "src")}
        command = [sys.executable, "-m", "tests.compat.surface"]
        return subprocess.check_output(command, cwd=tree, env=environment)


def add_file(path, make_content):
    """Create the file unless it exists.  If ``make_content`` fails, no file is left."""
    if path.exists():
        return
    content = make_content()
    with path.open("xb") as file:
        file.write(content)
    print(f"wrote {path}")


def replace_api_record(release, path=API_RECORD):
    """Replace the record of an earlier release.  Any other stays, with its deliberate changes."""
    if version_key(release.version) > version_key(api_version(path)):
        path.write_bytes(f"release {release.version}\n".encode() + list_api(release))
        print(f"wrote {path}")


def add_samples(release):
    def sample(write):
        return samples.archive(write, release, install_release(release))

    add_file(release.cluster_sample, lambda: sample(samples.write_cluster_sample))
    if release.has_outbox:
        add_file(release.application_sample, lambda: sample(samples.write_application_sample))
    if release.has_named_rings:
        add_file(release.ring_sample, lambda: sample(samples.write_ring_sample))
    if release == LAST_WITH_RING_FORMAT_1:
        add_file(release.rivals_sample, lambda: sample(samples.write_rivals_sample))
    if release.has_service_sample:
        add_file(release.service_sample, lambda: sample(samples.write_service_sample))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", nargs="?", default="HEAD", help="default: HEAD")
    try:
        release = add_to_list(parser.parse_args().commit)
    except Refused as error:
        sys.exit(str(error))
    replace_api_record(release)
    add_samples(release)
    print(f"{release.version} ({release.commit}) is recorded")
