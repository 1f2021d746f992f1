"""Nodes in a second process, for the tests of applications under any test runner.

Start with ``node.py``, the object that tests get.
"""
