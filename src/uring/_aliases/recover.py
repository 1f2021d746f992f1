"""``python -m uring.recover``: the same as ``uring recover``."""

from uring.cli.commands.recover import recover

if __name__ == "__main__":
    recover(prog_name="python -m uring.recover")
