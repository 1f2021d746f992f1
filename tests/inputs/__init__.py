"""Tests of uring.inputs."""
