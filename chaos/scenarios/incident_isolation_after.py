"""The Tesla incident with mitigations: staged rules, health checks, break-glass access and certificate monitoring.

The staged rule reports which clients it would block. An operator promotes it anyway, to exercise the other mitigations.
"""

from collections.abc import Mapping
from typing import Any

from holdfast.chaos.checkers.measures import Figure
from holdfast.chaos.incident_timeline import Incident, TimelineEntry, first_rejected, first_served, healed, remark, step
from holdfast.chaos.incidents.health import CERTIFICATE as EXPIRES_SOON
from holdfast.chaos.incidents.health import CLIENTS, HealthChecks
from holdfast.chaos.incidents.isolation import (
    APPLICATIONS,
    CUT_OFF,
    INVARIANTS,
    MEASURES,
    MINUTE_S,
    PROMOTED,
    REQUESTS,
    BreakGlassAudited,
    alarm,
    break_glass,
    fixes_rule,
    longest_outage_s,
    reads_report,
    total_outage_s,
    writes_rule,
)
from holdfast.chaos.incidents.operator_steps import between_s, failed_requests, operator_step
from holdfast.chaos.nemesis.certificates import expiring_certificate, renew
from holdfast.chaos.nemesis.dns import lying_names_to_clients
from holdfast.chaos.scenario import Scenario, at, do
from holdfast.chaos.world import World

TIME_SCALE = 60.0


def _renewed(world: World) -> Mapping[str, Any]:
    renew(world, "node-2")
    return {"said": "before it expired"}


HEALTH = HealthChecks(certificate_s=60.0)
STAGED = writes_rule("network team", "stages the update", "", enforced=False)
REPORT = reads_report("network team")
NAMES = lying_names_to_clients("nowhere")
GLASS = break_glass()
MENDED = fixes_rule("on-call engineer")
CERTIFICATE = expiring_certificate(["node-2"], in_s=900 / TIME_SCALE)
RENEWED = operator_step("on-call engineer", "renews the certificate", _renewed)

CUT = first_rejected(PROMOTED.name, "the first request of an application fails ({error})", REQUESTS)
SERVED = first_served(step(GLASS.name), "applications are served again", REQUESTS)

SCENARIOS = [
    Scenario(
        name="incident-isolation-after",
        summary="The rule staged first; alarms within seconds, break-glass access, a certificate renewed in time.",
        workload=[APPLICATIONS, HEALTH],
        timeline=[
            at(0, STAGED),
            at(3 * MINUTE_S, REPORT),
            at(5 * MINUTE_S, NAMES, until=9 * MINUTE_S),
            at(5.1 * MINUTE_S, do("the alarm about names", HEALTH.waits(CLIENTS, 20))),
            at(11 * MINUTE_S, do("alarms are acknowledged", lambda _world: HEALTH.expect())),
            at(12 * MINUTE_S, PROMOTED),
            at(12.1 * MINUTE_S, do("the alarm about the rule", HEALTH.waits(CLIENTS, 20))),
            at(14 * MINUTE_S, GLASS),
            at(17 * MINUTE_S, MENDED),
            at(18 * MINUTE_S, CERTIFICATE, until=39 * MINUTE_S),
            at(18.1 * MINUTE_S, do("the alarm about the certificate", HEALTH.waits(EXPIRES_SOON, 20))),
            at(21 * MINUTE_S, RENEWED),
        ],
        duration_s=40 * MINUTE_S,
        time_scale=TIME_SCALE,
        invariants=[*INVARIANTS, BreakGlassAudited()],
        measures=[
            between_s("detect_s", CUT, alarm("", after=CUT_OFF)),
            between_s("restore_s", CUT, SERVED),
            between_s("detect_names_s", step(NAMES.name), alarm("", after=step(NAMES.name))),
            Figure("applications_out_s", total_outage_s),
            Figure("applications_out_longest_s", longest_outage_s),
            failed_requests(step(PROMOTED.name), REQUESTS),
            *MEASURES,
        ],
        incident=Incident(
            "Network isolation of Azure Key Vault at Tesla, November 2022",
            "09:30",
            (
                TimelineEntry(
                    "09:30",
                    "network security update applied",
                    step(STAGED.name, "the rule is staged and rejects no requests"),
                ),
                TimelineEntry("", "", step(REPORT.name)),
                TimelineEntry(
                    "09:35",
                    "private endpoint DNS records updated",
                    step(NAMES.name, "names resolve to a wrong address"),
                ),
                TimelineEntry("", "", alarm("alarm ({why})", after=step(NAMES.name))),
                TimelineEntry("", "", healed(NAMES.name, "the DNS change is reverted")),
                TimelineEntry("09:40", "applications lose connectivity", CUT),
                TimelineEntry("", "", alarm("alarm ({why})", after=CUT_OFF)),
                TimelineEntry(
                    "09:45",
                    "SSL certificate renewal fails",
                    step(RENEWED.name, "a certificate is renewed before it expires"),
                ),
                TimelineEntry(
                    "10:00", "public-facing services start degrading", remark("detected by alarms, not by customers")
                ),
                TimelineEntry(
                    "10:15",
                    "emergency public endpoint enabled",
                    step(GLASS.name, "share holders open audited break-glass access"),
                ),
                TimelineEntry("", "", SERVED),
                TimelineEntry("10:45", "DNS propagation complete", remark("DNS was corrected much earlier")),
                TimelineEntry(
                    "11:30",
                    "private endpoint configuration fixed",
                    step(MENDED.name, "the rule is fixed, access closed"),
                ),
            ),
        ),
        tags=frozenset({"incident"}),
    )
]
