"""The places that hold data, and what a provider or a careless hand can do to them."""

import os
import shutil
import stat
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from attrs import field, frozen

DATA = "node's data"
NODE_BACKUP = "node's backup folder"
ROOT = "worker's root"
DIRECTORY = "worker's directory"
RING_BACKUP = "ring's backup"
STORES = (DATA, NODE_BACKUP, ROOT, DIRECTORY, RING_BACKUP)
NOBODY = 65534


def copy_tree(source, target):
    """Files that vanish meanwhile are left out, as they would be by any tool."""
    target.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-aT", "--sparse=always", source, target], stderr=subprocess.DEVNULL)


class Folder(NamedTuple):
    path: Path

    def __str__(self):
        return str(self.path)

    def exists(self):
        return self.path.exists()

    def is_empty(self):
        return self.exists() and not any(self.path.iterdir())

    def create(self):
        self.path.mkdir(0o700, parents=True, exist_ok=True)

    def copy_to(self, target):
        if self.exists():
            copy_tree(self.path, target)

    def move_to(self, target):
        """Running processes keep the files that they have open."""
        target.parent.mkdir(parents=True, exist_ok=True)
        if self.exists():
            self.path.rename(target)

    def move_from(self, source):
        if source.exists():
            self.path.parent.mkdir(parents=True, exist_ok=True)
            source.rename(self.path)

    def lock(self, changes_owner):
        """Take the write permissions away, or the ownership.  Return a function that undoes it."""
        for path in self._walk():
            with suppress(FileNotFoundError):
                if changes_owner:
                    os.lchown(path, NOBODY, NOBODY)
                else:
                    path.chmod(path.lstat().st_mode & ~0o222)

        def unlock():
            for path in self._walk():
                with suppress(FileNotFoundError):
                    os.lchown(path, os.geteuid(), os.getegid())
                    path.chmod(path.lstat().st_mode | stat.S_IWUSR)

        return unlock

    def _walk(self):
        for folder, _, names in os.walk(self.path):
            yield from (Path(folder, name) for name in ("", *names))


@frozen
class Bucket:
    """A prefix in a bucket.  It has the methods of a folder, except for ``lock``."""

    url: str
    endpoint: object
    contents: dict = field(factory=dict, eq=False)
    """The objects already read, by tag, because the server takes seconds for a whole backup."""

    def __str__(self):
        return self.url

    def exists(self):
        return True

    def is_empty(self):
        return not self.read()

    def create(self):
        pass

    def copy_to(self, target):
        target.mkdir(parents=True, exist_ok=True)
        for key, content in self.read().items():
            (target / key).parent.mkdir(exist_ok=True)
            (target / key).write_bytes(content)

    def read(self):
        objects = self.endpoint.objects(self.url)
        found = {}
        for each in objects.list().collect():
            with suppress(FileNotFoundError):
                if each["e_tag"] not in self.contents:
                    self.contents[each["e_tag"]] = bytes(objects.get(each["path"]).bytes())
                found[each["path"]] = self.contents[each["e_tag"]]
        return found

    def move_to(self, target):
        self.copy_to(target)
        self.delete(list(self.read()))

    def delete(self, keys):
        if keys:
            self.endpoint.objects(self.url).delete(keys)

    def move_from(self, source):
        objects = self.endpoint.objects(self.url)
        for path in filter(Path.is_file, sorted(source.rglob("*"))):
            objects.put(str(path.relative_to(source)), path.read_bytes())
        shutil.rmtree(source, ignore_errors=True)
