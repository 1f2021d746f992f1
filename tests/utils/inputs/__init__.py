"""Tests of uring.utils.inputs."""
