"""Checks that each test of disk faults fails without the protection that it tests."""
