"""The service for ``--engine``, which serves uring's APIs from data stored in etcd."""

from functools import partial

from uring.core.named_rings import problem_log
from uring.etcd_engine.address import parse, without_password
from uring.etcd_engine.engine import EtcdEngine
from uring.etcd_engine.keepers import Keepers
from uring.server.api_service import ApiService


class EtcdService(ApiService):
    """A stateless API server.  Any number of them can serve the same etcd cluster."""

    def _create(self) -> None:
        settings = self.settings
        reactor = self.reactor
        assert settings.engine is not None
        engine = EtcdEngine.connect(parse(settings.engine), reactor)
        engine.node_id = settings.node_id
        engine.warnings = self._warnings.shown
        keepers = Keepers(engine, reactor, is_measuring=engine.is_current)
        site = self._create_site(engine)
        for follower in (keepers.leadership, site.websockets):
            engine.channel.cluster.followers[follower] = None
        self.security.warn_of_tokens(settings, engine.access)
        self._add(engine.start, engine.stop)
        self._add(keepers.start, keepers.stop)
        # Every server logs these, because the elected keeper may be a client's process.
        ring_problems = problem_log.ProblemLog(engine, engine.is_current)
        self._add_timer(problem_log.CHECK_SECONDS, ring_problems.check, now=False)
        self._add(stop=partial(self._close_site, site))
        self._add(partial(self._listen, site), self._stop_listening)
        shown = without_password(settings.engine)
        self.log.info(
            "{address} is serving data from {engine}", address=self._address, engine=shown
        )
