"""The commands that the doctor prints fit the cluster that it has asked."""

from attrs import evolve
from click.core import ParameterSource
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import (
    TWO_LEFT,
    address,
    answer,
    dead,
    findings,
    gone,
    line,
    problem,
    silent,
    without_leader,
)
from uring.cli.doctor.report import _with_options
from uring.cli.settings import Settings, Source
from uring.core.diagnosis.cluster_view import Outcome, ProbeResult
from uring.core.diagnosis.findings import Kind
from uring.utils.runtime.errors import tls_failed


def secure(result):
    return evolve(result, address=f"https://{result.address}")


class RemedyTests(SynchronousTestCase):
    def test_remedies_use_https_for_a_cluster_with_tls(self):
        (found,) = findings([secure(answer(1, *TWO_LEFT)), secure(silent(3))])
        self.assertIn(f"curl -vk https://{address(3)}/livez", found.next[0])
        new = ProbeResult(address(4), True, status={"id": 4, "ask": [address(1)]})
        (found,) = findings([secure(new)])
        self.assertIn(f"uring -e https://{address(1)} members add 4", found.next[0])

    def test_certificates_that_are_not_valid_now(self):
        for reason, kind, command in (
            ("certificate has expired", Kind.CERTIFICATE, "uring init --renew"),
            ("SSLV3_ALERT_CERTIFICATE_EXPIRED", Kind.TLS, "uring init --renew"),
            ("certificate is not yet valid", Kind.TLS, "timedatectl"),
        ):
            error = tls_failed("https://a:1", reason)
            (found,) = findings(
                [ProbeResult("https://a:1", True, Outcome.TLS, str(error), error.code)]
            )
            self.assertEqual(found.kind, kind)
            self.assertTrue(found.next[0].startswith(command), found.next)

    def test_endpoint_of_a_removed_node(self):
        (found,) = findings([answer(1), dead(4)])
        self.assertIn("out of the endpoints", found.next[0])

    def test_one_of_two_has_lost_its_disk(self):
        """No other voter could be started."""
        refusal = [problem("instance", 2)]
        survivor = without_leader(answer(1, line(1, age=0.0), gone(2), peer_problems=refusal))
        (advice,) = {step for each in findings([survivor]) for step in each.next}
        self.assertTrue(advice.endswith("uring recover --id 1 --data-dir /srv/uring"), advice)

    def test_options_of_the_command_line(self):
        sources = dict.fromkeys(("endpoints", "ca"), Source(ParameterSource.COMMANDLINE, ""))
        sources["token_file"] = Source(ParameterSource.DEFAULT_MAP, "")
        settings = Settings(("a:1", "b:1"), ca="my ca.pem", token_file="t", sources=sources)
        for advice, expected in {
            "uring status  # -e": "uring -e a:1,b:1 --ca 'my ca.pem' status  # -e",
            "uring -e c:1 members add 4": "uring --ca 'my ca.pem' -e c:1 members add 4",
            "uring init --renew": "uring init --renew",
        }.items():
            self.assertEqual(_with_options(settings, advice), expected)
