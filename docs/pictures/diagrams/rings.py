"""Where a ring keeps its files, and how they are backed up."""

from diagrams.drawing import Drawing


def vnodes() -> Drawing:
    """A key's vnode, before and after a second worker has joined."""
    it = Drawing("Keys, vnodes and workers", 800, 320)

    def draw_vnodes(y: int) -> None:
        for number in range(8):
            x = 36 + 86 * number + 48 * (number // 4)
            it.box(x, y, 78, 40, "node" if number == 6 else "disk", f"vnode {number}")

    it.box(20, 14, 240, 44, "client", "POST /tenants/7/notes", "the key is 7")
    it.frame(20, 84, 760, 82)
    it.text(36, 104, "At first, worker a has all vnodes. Each is a folder on its disk.", "start")
    draw_vnodes(114)
    it.arrow((260, 36), (639, 36), (639, 112), words="the key's hash always selects the same vnode")
    it.arrow((204, 166), (204, 222), words="these stay")
    it.arrow((596, 166), (596, 222), words="these move, with their files")
    for x, words in ((20, "worker a"), (412, "worker b, after it has joined")):
        it.frame(x, 224, 368, 82)
        it.text(x + 16, 244, words, "start")
    draw_vnodes(254)
    return it


def backup() -> Drawing:
    """Two workers, their shared backup, and the recovery of one of them."""
    it = Drawing("A ring's backup, and a recovery", 800, 300)
    it.box(20, 14, 220, 64, "client", "worker a", "vnodes 0-3, on its own disk")
    it.box(290, 14, 220, 64, "fault", "worker b", "vnodes 4-7,", "until its disk is lost")
    it.box(
        560,
        14,
        220,
        64,
        "client",
        "another worker",
        "vnodes 4-7,",
        "as of their last backup",
    )
    for x in (130, 400):
        it.arrow((x, 78), (x, 178))
        it.note(x + 8, 112, "changed files,", "in each round")
    it.frame(20, 164, 490, 122)
    for x, name in ((36, "vnodes 0-3"), (306, "vnodes 4-7")):
        it.box(x, 180, 188, 68, "disk", name, "the newest state,", "and some earlier ones")
    it.text(265, 272, "the backup: a bucket, or a shared folder")
    it.arrow((494, 214), (670, 214), (670, 80), words="uring ring recover")
    return it
