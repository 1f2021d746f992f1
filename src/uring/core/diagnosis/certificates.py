"""Findings about certificates that have expired or will expire soon."""

import shlex
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from uring.core.diagnosis.cluster_view import ClusterView
from uring.core.diagnosis.findings import RENEW, Finding, Kind
from uring.utils.inputs.certificate_renewal import EXPIRY_WARNING_DAYS

DAY_SECONDS = 86400


def check_certificates(view: ClusterView) -> Iterator[Finding | None]:
    """Yield a finding for each member with a certificate that must be renewed soon."""
    for cluster in view.named:
        for member in cluster.members.values():
            yield _expiring(member.name, member.latest)


def _expiring(subject: str, report: Mapping[str, Any]) -> Finding | None:
    """Return a finding if a certificate in a member's ``report`` has expired or expires soon.

    The node's own clock is used for this check.  If that clock is wrong, another check reports it.
    """
    now = float(report.get("wall_time") or 0.0) + float(report.get("age") or 0.0)
    ends = sorted(
        (end, file)
        for file, end in (report.get("certificates") or {}).items()
        if end - now < EXPIRY_WARNING_DAYS * DAY_SECONDS
    )
    if not ends:
        return None
    first, file = ends[0]
    if first <= now:
        text = "a certificate has expired: no new connections can be opened"
    elif first - now < 2 * DAY_SECONDS:
        text = f"a certificate expires in {(first - now) / 3600:.1f} hours"
    else:
        text = f"a certificate expires in {round((first - now) / DAY_SECONDS)} days"
    return Finding(
        Kind.CERTIFICATE,
        subject,
        text,
        [f"{name}: valid until {datetime.fromtimestamp(end, UTC):%F %R} UTC" for end, name in ends],
        (
            RENEW,
            f"replace {shlex.quote(file)} on {report.get('host') or 'its machine'}; the node reads "
            "it without a restart",
        ),
    )
