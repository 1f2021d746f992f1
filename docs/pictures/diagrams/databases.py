"""How locks and timers work with an application's database."""

from diagrams.drawing import Drawing


def outbox() -> Drawing:
    """An application, its database and the cluster."""
    it = Drawing("An application, its database and the uring cluster", 800, 300)
    it.text(110, 22, "your application")
    it.box(20, 34, 180, 64, "client", "web server", "saves an order,", "and sets its timer")
    it.box(20, 206, 180, 64, "client", "workers", "one of them", "sends the reminder")
    it.box(310, 96, 170, 96, "disk", "your database", "orders", "outbox of timers", "finished runs")
    it.text(680, 22, "uring, on three machines")
    it.box(580, 34, 200, 236, "plain")
    it.text(680, 290, "works while two nodes run")
    for place, role in enumerate(("follower", "leader", "follower")):
        it.box(596, 46 + 82 * place, 168, 48, "core", f"node {place + 1}", role)
    it.arrow((680, 128), (680, 96), words="replicates")
    it.arrow((680, 176), (680, 208), words="replicates")
    it.arrow((200, 66), (395, 66), (395, 96), words="1. one transaction for both")
    it.arrow((480, 144), (580, 144), words="2. the timer")
    it.arrow((580, 254), (200, 254), words="3. when it is due, to one worker")
    it.arrow((200, 222), (395, 222), (395, 192), words="4. the job commits once")
    return it


def transaction() -> Drawing:
    """A timer that commits with the application's data, and its atomic job."""
    it = Drawing("A timer in a transaction", 800, 420)
    program = it.participant(96, 406, "client", "your program")
    database = it.participant(310, 406, "disk", "your database")
    cluster = it.participant(510, 406, "core", "uring cluster")
    worker = it.participant(704, 406, "client", "job worker")
    it.frame(20, 76, 320, 84)
    it.arrow((program, 106), (database, 106), words="1. save your data")
    it.arrow((program, 142), (database, 142), words="2. add the timer to the outbox")
    it.note(350, 114, "one transaction:", "both commit, or neither")
    it.arrow((program, 198), (cluster, 198), words="3. after the commit, send the timer")
    it.text(303, 216, "If that fails, a worker sends it later from the outbox.")
    it.arrow((cluster, 246), (worker, 246), words="4. the timer is due")
    it.frame(280, 266, 500, 84)
    it.arrow((worker, 296), (database, 296), words="5. record the run")
    it.arrow((worker, 332), (database, 332), words="6. make the job's changes")
    it.note(270, 304, "one transaction, so a retry", "cannot apply them twice", anchor="end")
    it.arrow((worker, 386), (cluster, 386), words="7. delete the timer")
    return it


def fencing() -> Drawing:
    """A database rejects the write of a lock's previous holder."""
    it = Drawing("A fencing token stops a late write", 800, 384)
    first = it.participant(96, 372, "client", "process A")
    cluster = it.participant(300, 372, "core", "uring cluster")
    second = it.participant(500, 372, "client", "process B")
    database = it.participant(704, 372, "disk", "your database")
    it.arrow((cluster, 94), (first, 94), words="the lock, with token 17")
    it.box(first - 66, 110, 132, 170, "fault", "paused", "for longer than ttl")
    it.box(cluster - 76, 126, 152, 34, "core", "A's lease expires")
    it.arrow((cluster, 192), (second, 192), words="the lock, with token 25")
    it.arrow((second, 220), (database, 220), words="write with token 25")
    it.box(database - 76, 232, 152, 44, "disk", "accepted", "stores token 25")
    it.arrow((first, 306), (database, 306), words="late write with token 17")
    it.box(database - 76, 318, 152, 44, "fault", "rejected", "17 is below 25")
    return it
