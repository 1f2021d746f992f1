"""Tests that run for the blocking, the asyncio and the Twisted class, against a real node."""
