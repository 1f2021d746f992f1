"""Runs the image in namespaces: with a user, a read-only root, volumes, an address and names."""

import itertools
import os
import shutil
import signal
import subprocess
from pathlib import Path

from attrs import define, field

from contrib.sandbox import run
from tests.long.containers.image import Image, entering
from tests.support.namespaces import add_bridge, add_namespace
from tests.support.programs import children

PATIENCE = 120


@define
class Engine:
    """One bridge, which leads nowhere else.  It needs the namespaces of ``contrib.sandbox``."""

    image: Image
    folder: Path
    _numbers: itertools.count = field(factory=lambda: itertools.count(2), init=False)
    _names: dict = field(factory=dict, init=False)

    def __attrs_post_init__(self):
        add_bridge("10.78.0.1")
        self.publish("127.0.0.1", ["localhost"])

    @property
    def hosts(self):
        return self.folder / "hosts"

    def publish(self, address, names):
        """Let exactly these names resolve to ``address``."""
        self._names[address] = names
        lines = (f"{each} {name}\n" for each, known in self._names.items() for name in known)
        self.hosts.write_text("".join(lines))

    def new_address(self):
        """Return an address that nobody has had.  It is also the name of its namespace."""
        number = next(self._numbers)
        address = f"10.78.0.{number}"
        add_namespace(address, address, f"link{number}")
        return address

    def release(self, address):
        """Remove an address, so that packets to it get no answer."""
        self.publish(address, [])
        run("ip", "link", "delete", f"link{address.rpartition('.')[2]}")

    def volume(self, name, user, group, mode):
        """Return the folder of a volume.  The other arguments are for a new one."""
        path = self.folder / "volumes" / name
        if not path.exists():
            path.mkdir(parents=True)
            os.chown(path, user, group)
            path.chmod(mode)
        return path


@define
class Container:
    engine: Engine
    name: str
    names: list = field(factory=list)
    variables: dict = field(factory=dict)
    mounts: list = field(factory=list)
    user: str = ""
    address: str = field(default="", init=False)
    process: subprocess.Popen = field(default=None, init=False)

    @property
    def log(self):
        return self.engine.folder / f"{self.name}.log"

    def _words(self, command):
        image = self.engine.image
        user, group = (self.user or image.user).split(":")
        mounts = [*self.mounts, (self.engine.hosts, "/etc/hosts", True)]
        variables = image.variables | self.variables
        return [
            *("nsenter", f"--net=/run/netns/{self.address}", *entering(image.root, mounts, True)),
            *("setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups"),
            *("--no-new-privs", "--bounding-set=-all", "env", "-i", f"--chdir={image.directory}"),
            *(f"{name}={value}" for name, value in variables.items()),
            *command,
        ]

    def start(self, command=None, resolves=True):
        """Start at a new address."""
        self.address = self.engine.new_address()
        if resolves:
            self.publish()
        with self.log.open("ab") as log:
            words = self._words(command or self.engine.image.entrypoint)
            self.process = subprocess.Popen(words, stdout=log, stderr=log)

    def publish(self):
        self.engine.publish(self.address, self.names)

    def execute(self, *command, stdin="", check=True):
        """Run another command with the network, the mounts and the variables of the container."""
        words = self._words(command)
        done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=PATIENCE)
        assert not (check and done.returncode), f"{command}: {done.stdout}{done.stderr}"
        return done

    def lose_data(self):
        (data,) = (source for source, target, _ in self.mounts if target == "/data")
        shutil.rmtree(data / "node")

    def stop(self, number=signal.SIGTERM, seconds=30):
        """Send a signal to the first process, and return its exit code."""
        for child in children(self.process.pid):
            os.kill(child, number)
        code = self.process.wait(seconds)
        self.engine.release(self.address)
        return code
