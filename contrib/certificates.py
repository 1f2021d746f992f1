"""A certificate authority for the tests of TLS, and the code of ``bin/dev-ca``.

Meant for development and tests: the authority's key lies beside what it signs.
"""

import os
import sys
from datetime import timedelta
from pathlib import Path

from attrs import frozen
from twisted.python import usage

from uring.cli.init.certificates import KeyPair, issue, new_authority

LOCAL = ("localhost", "127.0.0.1", "::1")


@frozen
class Authority:
    """Signs certificates and writes them, with their keys, into its directory."""

    directory: Path
    pair: KeyPair
    chain: bytes = b""
    """The intermediate certificates, which follow each certificate in its file."""

    @classmethod
    def create(cls, directory: Path, name: str = "uring development CA") -> Authority:
        """Make a new authority: DIRECTORY/ca.pem and ca.key."""
        directory.mkdir(parents=True, exist_ok=True)
        pair = new_authority(name)
        _write(directory / "ca", pair)
        return cls(directory, pair)

    @classmethod
    def load(cls, directory: Path) -> Authority:
        """Open what :meth:`create` made."""
        texts = [(directory / name).read_bytes() for name in ("ca.pem", "ca.key")]
        return cls(directory, KeyPair.from_pem(*texts))

    @property
    def path(self) -> Path:
        """Where its certificate is, for ``--peer-ca`` and for clients."""
        return self.directory / "ca.pem"

    def intermediate(self, name: str) -> Authority:
        """Return an authority below this one, which uses the same directory."""
        pair = new_authority(name, self.pair)
        return Authority(self.directory, pair, pair.certificate_pem + self.chain)

    def issue(self, stem: str, *names: str, days: int = 365) -> Path:
        """Write STEM.pem and STEM.key for ``names``; return the first.

        ``days`` from now until it ends; a negative number makes one that has expired.
        """
        pair = issue(self.pair, stem, names, timedelta(days=days))
        return _write(self.directory / stem, pair, self.chain)


def _write(stem: Path, pair: KeyPair, chain: bytes = b"") -> Path:
    path = stem.with_name(f"{stem.name}.key")
    with open(path, "wb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(pair.key_pem)
    path = stem.with_name(f"{stem.name}.pem")
    path.write_bytes(pair.certificate_pem + chain)
    return path


class Options(usage.Options):
    """The command line of ``bin/dev-ca``."""

    synopsis = "Usage: bin/dev-ca [-n ID ...] [--host NAME ...] DIRECTORY"
    optParameters = [["days", None, 365, "How long the nodes' certificates are good", int]]
    longdesc = (
        "Makes DIRECTORY/ca.pem if there is none, and for each node DIRECTORY/node-ID.pem and "
        "node-ID.key.  Run again, it renews the nodes' certificates: nodes read them by themselves."
    )

    def __init__(self) -> None:
        super().__init__()
        self["nodes"] = []
        self["hosts"] = [*LOCAL]

    def opt_node(self, node_id: str) -> None:
        """Id of a node; may be given more than once [default: 1, 2 and 3]."""
        if not node_id.isdecimal() or int(node_id) < 1:
            raise usage.UsageError(f"{node_id!r} is no node's id: write -n 1")
        self["nodes"].append(int(node_id))

    opt_n = opt_node

    def opt_host(self, name: str) -> None:
        """Host name or IP address by which clients reach the nodes, beside this machine's own."""
        self["hosts"].append(name)

    def parseArgs(self, directory: str) -> None:  # type: ignore[override]
        """Take the one argument."""
        self["directory"] = directory


def main(words: list[str]) -> None:
    """Make what the command line asks for, and say how to use it."""
    options = Options()
    try:
        options.parseOptions(words)
    except usage.UsageError as problem:
        raise SystemExit(f"dev-ca: {problem}\n{options.synopsis}") from None
    directory = Path(options["directory"])
    exists = (directory / "ca.key").exists()
    authority = (Authority.load if exists else Authority.create)(directory)
    for node_id in options["nodes"] or (1, 2, 3):
        names = (f"node-{node_id}.uring", *options["hosts"])
        path = authority.issue(f"node-{node_id}", *names, days=options["days"])
        key = path.with_suffix(".key")
        print(f"node {node_id}:")
        print(f"  -e ssl:8443:interface=127.0.0.1:privateKey={key}:certKey={path} \\")
        print(f"  --peer-ca {authority.path} --peer-cert {path} --peer-key {key}")
    print(f"clients:\n  curl --cacert {authority.path} https://localhost:8443/status")


if __name__ == "__main__":
    main(sys.argv[1:])
