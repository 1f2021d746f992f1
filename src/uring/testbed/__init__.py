"""An alias that keeps ``uring.testbed.node`` importable.  Use :mod:`uring.testing` instead."""
