"""Time-outs for tests that wait in real time.

They only end a test that has failed, so they are long enough for a machine that is twenty times
slower than usual because of other work.
"""

WAIT_SECONDS = 120.0
"""For one thing that must happen, such as the start of a process."""
TEST_SECONDS = 900.0
"""For a whole test."""
