"""Tests of the package uring-client."""
