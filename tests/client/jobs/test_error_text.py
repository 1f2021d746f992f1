"""The stored error and traceback of a failed job."""

from twisted.trial.unittest import SynchronousTestCase

from uring.client.workers.error_text import TRACEBACK_LENGTH, describe_error, describe_traceback

LIBRARY = {}
SOURCE = "".join(f"def step_{number}(): step_{number + 1}()\n" for number in range(80))
SOURCE += """
def step_80():
    try:
        raise OSError("x" * 5000)
    except OSError as error:
        raise LookupError("no such table " + "y" * 5000) from error
"""
exec(compile(SOURCE, "/usr/lib/python3/site-packages/orm/engine.py", "exec"), LIBRARY)


def expire_the_trial():
    LIBRARY["step_0"]()


class TracebackTests(SynchronousTestCase):
    def test_own_frames_outlast_those_of_libraries_and_long_messages(self):
        error = self.assertRaises(LookupError, expire_the_trial)
        text = describe_traceback(error)
        self.assertLessEqual(len(text), TRACEBACK_LENGTH)
        for part in ("expire_the_trial", "frames of libraries are omitted", "no such table"):
            self.assertIn(part, text)

    def test_short_traceback_keeps_the_frames_of_libraries(self):
        error = self.assertRaises(ZeroDivisionError, eval, compile("1 / 0", "<frozen x>", "eval"))
        self.assertIn("<frozen x>", describe_traceback(error))


class StorableTextTests(SynchronousTestCase):
    def test_characters_that_a_database_refuses_are_replaced(self):
        error = OSError("the body was \x00\udc80é")
        self.assertEqual(describe_error(error), "OSError: the body was ??é")
        self.assertEqual(describe_traceback(error), "OSError: the body was ??é\n")
