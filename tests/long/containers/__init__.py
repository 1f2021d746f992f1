"""Runs the files of ``uring init --compose`` and ``--kubernetes`` without a container engine."""
