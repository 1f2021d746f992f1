"""Installs the admin's files as the user's ``uring`` settings, and keeps that copy up to date.

On failure, the functions raise OSError, or ValueError with a message for the user.
"""

from pathlib import Path

from uring.cli.init.atomic_writes import keep_out_of_git, rewrite_file, set_options, write_files
from uring.utils.inputs.addresses import split_list
from uring.utils.inputs.files import read_pem
from uring.utils.inputs.toml_file import FOLDER, TomlFile
from uring.utils.system.file_checks import exists

_CERTIFICATE = {"cert": "client.pem", "key": "client.key"}


def install(admin: Path, file: Path) -> bool:
    """Copy the ``admin`` folder's config.toml to ``file``, and its other files next to ``file``.

    Return False without writing anything if any of the target files already exists.
    """
    files = {each.name: each.read_bytes() for each in admin.iterdir()}
    # Write the settings file last, after the files that it refers to.
    files[file.name] = files.pop("config.toml")
    if any(exists(file.parent / name, follow_symlinks=False) for name in files):
        return False
    file.parent.mkdir(0o700, parents=True, exist_ok=True)
    # Have git ignore the secrets, because many people keep their configuration directory in git.
    keep_out_of_git(file.parent, "/token\n/client.key")
    write_files(file.parent, files)
    return True


def is_for_cluster(file: Path, admin: Path) -> bool:
    """Return whether the settings ``file`` trusts the same CA as the ``admin`` folder."""
    try:
        ca = TomlFile(file).content.get("ca")
        return isinstance(ca, str) and read_pem(ca) == read_pem(admin / "ca.pem")
    except ValueError:
        return False


def add_endpoint(file: Path, endpoint: str) -> None:
    listed = TomlFile(file).content.get("endpoints", [])
    endpoints = listed if isinstance(listed, list) else split_list(str(listed))
    set_options(file, {"endpoints": list(dict.fromkeys([*endpoints, endpoint]))})


def use_certificate(file: Path, admin: Path) -> None:
    """Add the admin's certificate to the settings ``file``, unless the file has another one."""
    certificate, key = (file.parent / name for name in _CERTIFICATE.values())
    originals = {name: (admin / name).read_bytes() for name in _CERTIFICATE.values()}
    if exists(key) and key.read_bytes() == originals[key.name]:
        rewrite_file(certificate, originals[certificate.name])
    if "cert" in TomlFile(file).content:
        return
    if not exists(key):
        write_files(file.parent, originals)
    set_options(file, {option: f"{FOLDER}/{name}" for option, name in _CERTIFICATE.items()})
