"""The cases in which ``uring up -- COMMAND`` objects to an empty cluster, or accepts one."""

import os
import re
import shutil
import subprocess
from contextlib import chdir
from pathlib import Path
from unittest.mock import patch

from tests.client.local_services import ServiceTestCase
from uring.cli.one_machine import backup_folder, earlier_nodes, empty_start
from uring.cli.one_machine.earlier_nodes import describe_creation, record_start
from uring.cli.one_machine.empty_start import EmptyStart
from uring.cli.one_machine.folder import NodeFolder
from uring.client.local_cluster import record_service
from uring.raft_node.backup import hung_disk


class StartTestCase(ServiceTestCase):
    def setUp(self):
        super().setUp()
        self.enterContext(chdir(self.shop))
        for module in (hung_disk, backup_folder):
            self.patch(module, "responsive", lambda path: path)

    def folder(self, name):
        return NodeFolder(Path(os.path.realpath(name or "uring-node")))

    def run_node(self, name):
        """Leave behind what a start does.  Data that cannot be opened counts as a user's."""
        folder = self.folder(name)
        folder.data.mkdir(parents=True)
        record_start(folder, Path(name or "uring-node"))
        return folder.path

    def objections(self, name):
        start = EmptyStart(self.folder(name), name and Path(name), ["--", "true"])
        try:
            start.check()
        except ValueError as refusal:
            return str(refusal)
        return ""

    def refusal(self, name):
        with patch.dict(os.environ, URING_NODE_DIR=str(name)):
            return self.objections(name)


class ReleaseTests(StartTestCase):
    def deploy(self, release, below="", pwd=True):
        (self.shop / "releases" / release / below).mkdir(parents=True)
        current = self.shop / "current"
        current.unlink(missing_ok=True)
        current.symlink_to(f"releases/{release}/")
        os.chdir(current / below)
        os.environ["PWD"] = str(current / below) if pwd else "/"

    def test_each_spelling_of_a_folder_inside_the_release_finds_the_earlier_node(self):
        for number, (name, below, pwd) in enumerate(
            (
                ("a", "", True),
                ("./b/node-dir/", "", False),
                ("../c", "app", False),
                (f"{self.shop}/current/d", "far/below", False),
            )
        ):
            self.deploy(f"old-{number}", below, pwd)
            earlier = self.run_node(name)
            self.deploy(f"new-{number}", below, pwd)
            self.assertIn(str(earlier), self.objections(name))
            self.assertIn(f"URING_NODE_DIR={earlier} uring up -- true", self.refusal(name))
            self.assertNotIn("an earlier release", self.objections("another-service"))

    def test_the_default_folder_is_refused_whether_or_not_pwd_has_the_link(self):
        self.deploy("1", pwd=False)
        earlier = self.run_node(None)
        self.deploy("2", pwd=False)
        self.assertIn(str(earlier), self.objections(None))
        self.deploy("3")
        self.assertIn("an earlier release", self.objections(None))

    def test_a_record_of_0_15_counts_only_for_the_same_place_in_another_release(self):
        self.deploy("1")
        earlier = self.shop / "releases/1/a"
        for each in (earlier, self.blog / "releases/1/b"):
            (each / "node").mkdir(parents=True)
            record_service(self.shop / "current", each / "node")
        self.deploy("2")
        self.assertIn(str(earlier), self.refusal("a"))
        self.assertNotIn("an earlier release", self.objections("b"))

    def test_an_earlier_node_without_users_data_is_no_objection(self):
        self.deploy("1")
        self.run_node("a")
        self.deploy("2")
        self.patch(empty_start, "is_needed", lambda folder: False)
        self.assertEqual(self.objections("a"), "")

    def test_only_a_node_that_was_not_the_last_to_run_needs_higher_fencing_tokens(self):
        folders = []
        for release in (1, 2):
            self.deploy(str(release))
            folders.append(self.run_node("a"))
            os.utime(folders[-1], (release, release))
        self.deploy("3")
        self.assertNotIn("uring recover", self.refusal("a"))
        self.patch(empty_start, "is_needed", lambda folder: folder == folders[0])
        self.assertIn(f"{folders[0]}/node --yes && URING_NODE_DIR=", self.refusal("a"))

    def test_each_hint_to_an_older_node_of_the_directory_raises_its_fencing_tokens(self):
        older = self.run_node("a")
        os.utime(older, (0, 0))
        self.run_node("b")
        refusal = self.objections(None)
        self.assertEqual(refusal.count("uring recover"), 1)
        for text in (refusal, "".join(describe_creation(self.folder("c")))):
            self.assertIn(f"uring recover --id 1 --data-dir {older}/node --yes", text)

    def test_a_first_start_that_never_finished_is_no_objection(self):
        folder = self.run_node("a")
        (folder / "token").write_text("token")
        (folder / "node").rename(folder / "node.new")
        self.assertEqual(self.objections(None), "")

    def test_only_a_token_that_a_node_has_used_shows_that_data_is_lost(self):
        folder = self.shop / "a"
        folder.mkdir()
        (folder / "token").write_text("of another program")
        self.assertEqual(self.objections("a"), "")
        (folder / "up.lock").touch()
        self.assertIn("a node has run here", self.refusal("a"))
        (folder / "token").write_text("")
        self.assertEqual(self.objections("a"), "")

    def test_a_deleted_link_is_an_objection_only_if_its_node_is_needed(self):
        (self.shop / "a").symlink_to(self.blog)
        self.run_node("a")
        (self.shop / "a").unlink()
        self.assertIn(f"has its data in {self.blog}", self.refusal("a"))
        self.patch(empty_start, "is_needed", lambda folder: False)
        self.assertEqual(self.objections("a"), "")

    def test_an_unreadable_node_of_the_directory_counts_as_data(self):
        earlier = self.run_node("a")
        self.patch(earlier_nodes, "is_unreadable", lambda folder: True)
        (earlier / "node").rename(earlier / "node.new")
        (earlier / "token").touch()
        self.assertIn("has its data in", self.objections(None))

    def test_a_new_project_hears_nothing_of_its_neighbours(self):
        self.run_node(None)
        os.chdir(self.blog)
        self.assertEqual(self.objections(None), "")
        self.assertEqual(len(list(describe_creation(self.folder(None)))), 1)

    def test_a_link_to_another_directory_of_the_same_name_is_ignored(self):
        (self.shop.parent / "link").symlink_to(self.root / "elsewhere/shop")
        self.assertEqual(list(earlier_nodes._links_to(self.shop)), [])


class NamedFolderTests(StartTestCase):
    def test_a_folder_on_record_is_refused_while_its_disk_is_not_mounted(self):
        shutil.rmtree(self.run_node("mnt/node").parent)
        self.assertIn("a node has run there", self.refusal("mnt/node"))
        self.run_node("another-service")  # tidies up the directory's records
        os.chdir(self.blog)
        (self.shop / "mnt/node").mkdir(parents=True)
        self.assertIn("a node has run there", self.refusal(self.shop / "mnt/node"))

    def test_a_folder_is_missed_although_a_link_to_it_has_gone_too(self):
        (self.shop / "link").symlink_to(self.blog)
        shutil.rmtree(self.run_node("link/a"))
        (self.shop / "link").unlink()
        self.assertIn("a node has run there", self.refusal("link/a"))

    def test_deleting_the_default_folder_resets_the_service(self):
        shutil.rmtree(self.run_node(None))
        self.assertEqual(self.objections(None), "")

    def test_a_first_start_that_never_finished_can_be_retried(self):
        folder = self.run_node("a")
        (folder / "node").rename(folder / "node.new")
        self.assertEqual(self.objections("a"), "")

    def test_another_folder_is_refused_while_the_directorys_node_is_needed(self):
        earlier = self.run_node("a")
        self.assertIn(f"URING_NODE_DIR={earlier} uring up -- true", self.refusal("typo"))
        self.patch(empty_start, "is_needed", lambda folder: False)
        self.assertEqual(self.objections("typo"), "")

    def test_nodes_of_a_parent_or_of_the_home_directory_are_no_objection(self):
        self.run_node("a")
        os.chdir(self.shop / "jobs")
        self.assertEqual(self.objections("b"), "")
        os.chdir(self.shop.parent)
        self.run_node("c")
        self.assertEqual(self.objections("d"), "")


class BackupFolderTests(StartTestCase):
    def setUp(self):
        super().setUp()
        self.node = self.root / "data/uring-node"

    def use(self, backups):
        backups.mkdir(parents=True, exist_ok=True)
        backup_folder.remember(backups)
        os.environ["URING_BACKUP_DIR"] = f"{backups}/"
        return backups

    def test_a_folder_that_was_never_used_is_no_objection(self):
        os.environ["URING_BACKUP_DIR"] = str(backups := self.root / "backups")
        backup_folder.remember(backups)
        self.assertEqual(self.objections(self.node), "")
        backups.mkdir()
        self.assertEqual(self.objections(self.node), "")

    def test_a_used_folder_is_an_objection_only_while_it_is_missing_or_a_bare_mount_point(self):
        backups = self.use(self.root / "backups")
        self.assertEqual(self.objections(self.node), "")
        shutil.rmtree(backups)
        self.assertIn("not mounted", self.objections(self.node))
        backups.mkdir()
        self.assertIn("not mounted", self.refusal(self.node))

    def test_a_folder_is_missed_although_a_link_to_it_has_gone_too(self):
        (self.root / "link").symlink_to(self.blog)
        self.use(self.root / "link/backups")
        (self.root / "link").unlink()
        shutil.rmtree(self.blog)
        self.assertIn("not mounted", self.refusal(self.node))
        os.environ["URING_BACKUP_DIR"] = str(self.blog / "backups")
        self.assertIn("not mounted", self.refusal(self.node))

    def test_deleting_the_parent_of_both_folders_resets_the_service(self):
        shutil.rmtree(self.use(self.root / "data/backups").parent)
        self.assertEqual(self.objections(self.node), "")
        self.assertIn("not mounted", self.refusal("/missing-uring-node"))
        self.node.mkdir(parents=True)  # an empty mount point
        self.assertIn("not mounted", self.refusal(self.node))

    def test_a_used_folder_that_cannot_be_read_is_an_objection(self):
        self.use(self.root / "backups")
        with patch.object(Path, "iterdir", side_effect=PermissionError(13, "Permission denied")):
            self.assertIn("Permission denied", self.objections(self.node))

    def test_only_the_earlier_backups_are_moved_aside(self):
        backups = self.use(self.root / "my backups")
        for name in ("uring-aaaaaaaa-node1-1.backup", "it's mine.backup"):
            (backups / name).touch()
        preparation = re.search("empty node:\n(.*) && URING_NODE_DIR", self.objections(self.node))[
            1
        ]
        (current := backups / "uring-bbbbbbbb-node1-1.backup").touch()
        subprocess.run(preparation, shell=True, check=True)
        self.assertEqual(list(backups.glob("*.backup")), [current])
        self.assertEqual(len(list(backups.glob("*/*.backup"))), 2)
