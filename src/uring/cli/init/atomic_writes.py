"""Creates and updates files and folders without leaving them half-written after an error.

On failure, the functions raise OSError, or ValueError with a message for the user.
"""

import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp

import tomlkit
from tomlkit.exceptions import TOMLKitError

from uring.utils.inputs.files import InputError, read_text
from uring.utils.system.durable_files import replace_file, write_new_file
from uring.utils.system.file_checks import exists, is_dir


def keep_out_of_git(folder: Path, pattern: str = "*") -> None:
    """Write a .gitignore for ``pattern`` in ``folder``, unless the folder already has one."""
    with suppress(FileExistsError):
        text = f"# These files contain a uring cluster's secrets.\n{pattern}\n"
        write_files(folder, {".gitignore": text.encode()})


@contextmanager
def new_folder(path: Path, mode: int) -> Iterator[Path]:
    """Yield a temporary folder whose contents are moved to ``path`` only if the block succeeds."""
    if exists(path, follow_symlinks=False) and not (is_dir(path) and not any(path.iterdir())):
        raise ValueError(f"{path} exists, and will not be overwritten")
    is_new = not exists(path)
    path.mkdir(0o700, parents=True, exist_ok=True)
    # Create the temporary folder inside ``path``, and move its files up afterwards.  ``path``
    # itself cannot be replaced by a rename, because it may be the working directory or a mount
    # point.
    new = Path(mkdtemp(prefix=".new-", dir=path))
    try:
        yield new
        path.chmod(mode)
        for each in list(new.iterdir()):
            each.rename(path / each.name)
    except BaseException:
        shutil.rmtree(path if is_new else new, ignore_errors=True)
        raise
    new.rmdir()


def write_folder(path: Path, mode: int, files: Mapping[str, bytes]) -> None:
    path.mkdir()
    path.chmod(mode)
    write_files(path, files)


def write_files(folder: Path, files: Mapping[str, bytes]) -> None:
    """Create files with fixed modes, regardless of the umask.

    Files with secrets are readable only by their owner.  Other files are world-readable, so that
    the user that runs the node can read them.
    """
    for name, content in files.items():
        is_secret = name == "token" or name.endswith((".key", "secrets.yaml"))
        write_new_file(folder / name, content, 0o600 if is_secret else 0o644)


def rewrite_file(file: Path, content: bytes) -> None:
    """Atomically replace a file's content, preserving its mode and any symlinks to it."""
    file = file.resolve()
    replace_file(file, content, stat.S_IMODE(file.stat().st_mode))


def set_options(file: Path, options: Mapping[str, str | list[str]]) -> None:
    """Set top-level keys in a TOML file, preserving its other lines and comments."""
    try:
        document = tomlkit.parse(read_text(file))
    except TOMLKitError as error:
        raise InputError(str(file), f"not valid TOML: {error}") from None
    document.update(options)
    rewrite_file(file, document.as_string().encode())
