"""The recipes with the data in etcd."""

from tests.client.all_classes import test_assignments as assignments
from tests.client.all_classes import test_background as background
from tests.client.all_classes import test_jobs as jobs
from tests.client.all_classes import test_partitions as partitions
from tests.client.all_classes import test_recipes as recipes
from tests.client.all_classes import test_rings as rings
from tests.client.all_classes.base import BlockingTestCase, for_all_classes
from tests.client.locks import test_blocks as blocks
from tests.selection import slow
from tests.support.etcd import shared_etcd


@slow
class OnEtcd(BlockingTestCase):
    async def start_node(self):
        server = shared_etcd()
        return f"etcd://{server.endpoint}/{type(self).__name__}/{self._testMethodName}"

    def prepare(self):
        self.client = self.new_client()


@for_all_classes(base=OnEtcd)
class BlockTests(blocks.Cases):
    stream, async_stream = blocks.GeneratorTests.stream, blocks.GeneratorTests.async_stream
    test_closed_generator = blocks.GeneratorTests.test_closing_a_generator_releases_its_locks
    test_nested = blocks.NestingTests.test_within_own_block
    test_producer = partitions.PartitionTests.test_producer


@for_all_classes(base=OnEtcd)
class RecipeTests(recipes.SeveralHoldersTests, recipes.ElectionRunTests, recipes.GroupTests):
    test_schedule = recipes.ScheduleTests.test_each_time_once
    test_lost_run = recipes.ScheduleTests.test_lost_run_is_repeated
    test_many_schedules = recipes.ScheduleTests.test_many_schedules
    test_settings = recipes.SettingsTests.test_follows
    test_settings_together = recipes.SettingsTests.test_transaction_is_one_change


@for_all_classes(base=OnEtcd)
class TimerTests(jobs.TimerTests):
    pass


@for_all_classes(base=OnEtcd)
class AssignmentTests(assignments.AssignmentTests):
    test_start = background.BackgroundTests.test_closing_the_client_stops_them
    start_all = background.BackgroundTests.start_all
    take = background.BackgroundTests.take


@for_all_classes(base=OnEtcd)
class RingTests(rings.RingFixture):
    test_data_moves = rings.RingTests.test_data_follows_its_vnodes_through_a_join_and_a_departure
    test_abandon = rings.RingTests.test_an_abandoned_worker_loses_its_vnodes_and_cannot_return
