"""The command ``uring copy``, which copies keys between clusters that serve etcd's API."""

import sys
import time
from collections.abc import Callable

import click
from attrs import define, field

from uring.cli import exit_codes
from uring.cli.etcd_client import PAGE_KEYS, EtcdClient
from uring.cli.exit_codes import Stop
from uring.cli.output import show
from uring.cli.parameter_types import KEY_PREFIX
from uring.cli.progress import progress_bar
from uring.cli.settings import Settings
from uring.cli.with_client import errors_as_exits
from uring.core.etcd_protocol.messages import KeyValue
from uring.core.recipes.ephemeral_keys import is_keeper_key, is_worker_key
from uring.errors import BadRequest, Forbidden
from uring.etcd_engine.address import Login
from uring.utils.batching import batched_by_size, slices
from uring.utils.inputs.files import SECRET_BYTES_MAX, InputError, decode, read_limited, read_secret

FOLLOW_SECONDS = 1.0
RAISE_SECONDS = 10.0
"""How long to spend raising the target's revision to the source's, after the keys are copied."""
PUT_BYTES_MAX = 1 << 20
"""Maximum total size of the keys and values in one write.  etcd accepts up to 1.5 MiB."""
REFUSED_SHOWN = 20


@define
class Copy:
    """Copies one key prefix.  After the first pass, each pass transfers only the changes."""

    _reader: EtcdClient
    _writer: EtcdClient
    _source: bytes
    """The prefix of the keys to copy, as stored at the source."""
    _target: bytes
    _prefix: bytes = b""
    """The key prefix as clients see it, that is, ``_source`` without uring's internal prefix."""
    _known: dict[bytes, int] = field(factory=dict, init=False)
    """Maps each copied key to the modification revision that it had at the source when copied."""
    changed: int = field(default=0, init=False)
    leased: int = field(default=0, init=False)
    owners: int = field(default=0, init=False)
    """The number of keys that were skipped because they assign partitions to workers."""
    refused: dict[bytes, str] = field(factory=dict, init=False)
    """Maps each key that the target rejected to the error message."""

    def run(self, advance: Callable[[int], object] = lambda keys: None) -> None:
        """Copy what has changed, calling ``advance`` with the number of keys in each page."""
        present: dict[bytes, int] = {}
        self.leased = 0
        self.owners = 0
        for page in self._reader.pages(self._source):
            lasting = [each for each in page if not each.lease]
            items = [each for each in lasting if not _assigns_work(self._prefix + each.key)]
            self.leased += len(page) - len(lasting)
            self.owners += len(lasting) - len(items)
            present |= {each.key: each.mod_revision for each in items}
            changed = [each for each in items if self._known.get(each.key) != each.mod_revision]
            for batch in batched_by_size(
                changed, lambda it: len(it.key) + len(it.value), PUT_BYTES_MAX
            ):
                # Before writing, record the keys with the placeholder revision 0.  If this pass is
                # interrupted, the next pass then copies them again, or deletes them if they are
                # gone.
                self._known |= dict.fromkeys((each.key for each in batch), 0)
                self._store(batch)
            advance(len(page))
        gone = sorted(self._known.keys() - present.keys())
        for keys in slices(gone, PAGE_KEYS):
            self._delete(keys)
        for key in gone:
            self.refused.pop(self._prefix + key, None)
        self.changed += len(gone)
        self._known = present

    def _delete(self, keys: list[bytes]) -> None:
        try:
            self._writer.delete(self._target, keys)
        # The target may allow fewer operations per transaction, so retry one key at a time.
        except BadRequest:
            if len(keys) > 1:
                for key in keys:
                    self._delete([key])
            # If the target refused to store this key (say, it is too long), there is nothing to
            # delete, so ignore the error.
            elif self._prefix + keys[0] not in self.refused:
                raise

    def _store(self, batch: list[KeyValue]) -> None:
        """Store a batch, and record any keys that exceed the target's limits in ``refused``."""
        try:
            self._writer.put(self._target, batch)
        except BadRequest as error:
            if len(batch) == 1:
                key = self._prefix + batch[0].key
                self.refused[key] = str(error)
            else:
                for each in batch:
                    self._store([each])
        else:
            self.changed += len(batch)
            for each in batch:
                self.refused.pop(self._prefix + each.key, None)


def _assigns_work(key: bytes) -> bool:
    return is_worker_key(key) or is_keeper_key(key)


def _login(file: str | None, option: str) -> Login | None:
    if file is None:
        return None
    try:
        if file == "-":
            text = decode(read_limited(sys.stdin.buffer, option, SECRET_BYTES_MAX), option)
        else:
            text = read_secret(file, option)
    except InputError as problem:
        raise Stop(exit_codes.BAD_USE, str(problem)) from None
    name, _, password = text.strip().partition(":")
    if not password:
        raise Stop(exit_codes.BAD_USE, f"the file of {option} must contain NAME:PASSWORD")
    return Login(name, password)


def _copies(reader: EtcdClient, writer: EtcdClient, prefix: bytes) -> list[Copy]:
    copies = [Copy(reader, writer, reader.keys + prefix, writer.keys + prefix, prefix)]
    if not prefix and (reader.is_engine or writer.is_engine):
        copies.append(Copy(reader, writer, reader.rings, writer.rings))
    return copies


def _require_data_of_uring(reader: EtcdClient) -> None:
    """Raise Stop if an etcd:// source holds no uring data, only other programs' keys."""
    if not reader.is_engine or reader.has_keys(reader.keys) or reader.has_keys(reader.rings):
        return
    try:
        has_others = reader.has_keys(b"") and not reader.has_keys(reader.keys.removesuffix(b"kv/"))
    except Forbidden:  # The login is restricted to uring's prefix, so skip the check.
        return
    if has_others:
        raise Stop(
            exit_codes.NOT_FOUND,
            f"FROM has keys, but none that begins with {reader.keys.decode()}: etcd:// and etcds://"
            " stand for the data of processes with --engine; to copy the keys of other programs,"
            " write HOST:PORT or https://HOST:PORT",
        )


@click.command()
@click.argument("source", metavar="FROM")
@click.argument("target", metavar="TO")
@click.argument("prefix", default="", type=KEY_PREFIX)
@click.option("--follow", is_flag=True, help="Keep copying changes until Ctrl-C.")
@click.option(
    "--from-login", metavar="FILE", help="File with the source's login, as NAME:PASSWORD."
)
@click.option("--to-login", metavar="FILE", help="File with the target's login, as NAME:PASSWORD.")
@click.pass_obj
def copy(
    settings: Settings,
    source: str,
    target: str,
    prefix: str,
    follow: bool,
    from_login: str | None,
    to_login: str | None,
) -> None:
    """Copy all keys, or those that start with PREFIX, between etcd and uring.

    FROM and TO are etcd API addresses, such as 10.0.0.1:2379 or https://10.0.0.1:2379, optionally
    followed by ?ca=FILE&cert=FILE&key=FILE.  Any uring node that you copy from or to must run with
    --etcd.  To log in to uring, use any user name, with an access token as the password.  If uring
    stores its data in etcd, use an address like etcd://10.0.0.1:2379.  With an etcd:// address and
    no PREFIX, rings are copied too.

    With a login, CA or certificate, also from the settings file, these addresses use TLS.  On
    loopback, that takes both a login and a CA.  To connect without TLS, write
    http://10.0.0.1:2379 or etcd+http://10.0.0.1:2379.

    Existing keys are overwritten; other keys are kept.  Leased keys and partition assignments are
    skipped, because your programs recreate them.  Stop your programs before copying.  For less
    downtime, start the copy with --follow, stop your programs, press Ctrl-C, and restart the
    programs with the new address.

    The target's revision is raised to match the source's, so that fencing tokens never decrease.
    The command warns you if it cannot raise the revision.

    If the target rejects a key, the command reports that key, copies the rest and exits with code
    6.  The command also fails if part of the source is unreadable.
    """
    with errors_as_exits():
        reader = EtcdClient(settings, source, _login(from_login, "--from-login"))
        writer = EtcdClient(settings, target, _login(to_login, "--to-login"))
        _require_data_of_uring(reader)
        copies = _copies(reader, writer, prefix.encode())
        try:
            with progress_bar("copying", None, "keys") as advance:
                for each in copies:
                    each.run(advance)
            if follow:
                click.echo(
                    "all keys are copied; press Ctrl-C once nothing is writing to them", err=True
                )
            while follow:
                began = time.monotonic()
                if writer.revision < reader.revision:
                    writer.raise_revision(reader, FOLLOW_SECONDS)
                time.sleep(max(0.0, began + FOLLOW_SECONDS - time.monotonic()))
                for each in copies:
                    each.run()
        except KeyboardInterrupt:
            if not follow:
                raise
            for each in copies:
                each.run()
        why_lower = writer.raise_revision(reader, RAISE_SECONDS)
    _report(settings, copies, why_lower)


def _report(settings: Settings, copies: list[Copy], why_lower: str) -> None:
    """Print a summary of the copy, then raise Stop if the target rejected any keys."""
    copied, leased, owners = (
        sum(getattr(each, name) for each in copies) for name in ("changed", "leased", "owners")
    )
    text = f"{copied} keys copied" + (f", {leased} keys with a lease left out" if leased else "")
    text += f", {owners} owners of partitions left out" if owners else ""
    if why_lower:
        text += (
            "\nFencing tokens start over: delete the tokens in your databases before starting "
            "programs."
        )
        text += f"\nThe reason: {why_lower}"
    result = {"copied": copied, "leased": leased, "fencing_tokens_begin_anew": bool(why_lower)}
    show(settings, result | ({"owners": owners} if owners else {}), text)
    refused = [
        f"\n  {key.decode(errors='backslashreplace'):.200}: {reason}"
        for each in copies
        for key, reason in each.refused.items()
    ]
    if refused:
        names = "".join(refused[:REFUSED_SHOWN])
        raise Stop(exit_codes.FAILED, f"TO has refused {len(refused)} keys:{names}")
