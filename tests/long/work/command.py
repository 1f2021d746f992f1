"""The command of ``uring work``.  It imports little, because it is started for each share.

A third of the commands obey SIGTERM, a third ignore it, and a third leave a child that ignores it.
Each writes its last checkpoint after SIGTERM, and notes its work until it is really gone.
"""

import os
import signal
import struct
import sys
import time

SAMPLE_SECONDS = 0.05
OBEYS, IGNORES, FORKS = range(3)


def main(path):
    number = int(os.environ.get("URING_ITEM") or os.environ["URING_PARTITION"])
    token = int(os.environ["URING_LOCK_TOKEN"])
    habit = (number + token) % 3
    flags = os.O_CREAT | os.O_APPEND | os.O_WRONLY
    journal, notes = (os.open(f"{path}.{each}", flags) for each in ("journal", "checkpoints"))
    begin = time.monotonic()

    def note_work():
        os.write(journal, struct.pack("<iqdd", number, token, begin, time.monotonic()))

    note_work()
    os.write(notes, f"{number} {token} read {os.environ['URING_CHECKPOINT'] or 0}\n".encode())
    if habit == FORKS and os.fork():
        os.wait()
        return
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    while True:
        is_stopped = signal.sigtimedwait([signal.SIGTERM], SAMPLE_SECONDS)
        note_work()
        if is_stopped:
            time.sleep(SAMPLE_SECONDS)
            with open(os.environ["URING_CHECKPOINT_FILE"], "w") as file:
                print(token, file=file)
            os.write(notes, f"{number} {token} wrote {int(time.monotonic() * 1000)}\n".encode())
            if habit == OBEYS:
                return


if __name__ == "__main__":
    main(sys.argv[1])
