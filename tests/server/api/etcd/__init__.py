"""Tests of etcd's API."""
