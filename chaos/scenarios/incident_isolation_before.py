"""The Tesla incident without mitigations: rules and DNS change unstaged, and no alarm precedes the outage."""

from holdfast.chaos.checkers.contract import Measure
from holdfast.chaos.checkers.measures import Figure
from holdfast.chaos.incident_timeline import Incident, TimelineEntry, first_rejected, first_served, healed, step
from holdfast.chaos.incidents.health import HealthChecks
from holdfast.chaos.incidents.isolation import (
    APPLICATIONS,
    INVARIANTS,
    MEASURES,
    MINUTE_S,
    REQUESTS,
    RULE,
    longest_outage_s,
    removes,
    total_outage_s,
    writes_rule,
)
from holdfast.chaos.incidents.operator_steps import between_s, failed_requests, operator_step
from holdfast.chaos.nemesis.certificates import expiring_certificate
from holdfast.chaos.nemesis.dns import lying_names_to_clients
from holdfast.chaos.scenario import Scenario, at

TIME_SCALE = 120.0
UPDATE = writes_rule(
    "network team", f"applies the update: rule {RULE} for batch jobs", "secret/data/batch", enforced=True
)
FIRST_REMOVED = removes("network team", "moves the rule")
REACHES = writes_rule("network team", "applies the update to all paths", "", enforced=True)
NAMES = lying_names_to_clients("nowhere")
CERTIFICATE = expiring_certificate(["node-2"], in_s=15 * MINUTE_S / TIME_SCALE)
NOTICED = operator_step(
    "customers", "report that services degrade", lambda _world: {"said": "no alarm was raised earlier"}
)
EMERGENCY = removes("on-call engineer", "opens access to all networks")
FIXED = writes_rule("network team", "stages the rule again", "", enforced=False)

CUT_OFF = first_rejected(REACHES.name, "the first request of an application fails ({error})", REQUESTS)
NAMES_BACK = healed(NAMES.name, "names resolve again")
SERVED = first_served(NAMES_BACK, "applications are served again", REQUESTS)

DETECT: Measure = between_s("detect_s", CUT_OFF, step(NOTICED.name))
RESTORE: Measure = between_s("restore_s", CUT_OFF, SERVED)

SCENARIOS = [
    Scenario(
        name="incident-isolation-before",
        summary="A network rule and a DNS change cut off applications, and a certificate expires; customers report it.",
        workload=[APPLICATIONS, HealthChecks(alarms=False)],
        timeline=[
            at(0, UPDATE),
            at(5 * MINUTE_S, NAMES, until=75 * MINUTE_S),
            at(9 * MINUTE_S, FIRST_REMOVED),
            at(10 * MINUTE_S, REACHES),
            at(15 * MINUTE_S, CERTIFICATE, until=118 * MINUTE_S),
            at(30 * MINUTE_S, NOTICED),
            at(45 * MINUTE_S, EMERGENCY),
            at(119 * MINUTE_S, FIXED),
        ],
        duration_s=120 * MINUTE_S,
        time_scale=TIME_SCALE,
        invariants=INVARIANTS,
        measures=[
            DETECT,
            RESTORE,
            Figure("applications_out_s", total_outage_s),
            Figure("applications_out_longest_s", longest_outage_s),
            failed_requests(step(REACHES.name), REQUESTS),
            *MEASURES,
        ],
        incident=Incident(
            "Network isolation of Azure Key Vault at Tesla, November 2022",
            "09:30",
            (
                TimelineEntry(
                    "09:30", "network security update applied", step(UPDATE.name, "a rule that affects no client yet")
                ),
                TimelineEntry(
                    "09:35",
                    "private endpoint DNS records updated",
                    step(NAMES.name, "names resolve to a wrong address; new connections fail"),
                ),
                TimelineEntry("09:40", "applications lose connectivity", CUT_OFF),
                TimelineEntry(
                    "09:45",
                    "SSL certificate renewal fails",
                    step(CERTIFICATE.name, "a certificate is not renewed and expires at 10:00"),
                ),
                TimelineEntry("10:00", "public-facing services start degrading", step(NOTICED.name)),
                TimelineEntry("10:15", "emergency public endpoint enabled", step(EMERGENCY.name)),
                TimelineEntry("10:45", "DNS propagation complete", NAMES_BACK),
                TimelineEntry("", "", SERVED),
                TimelineEntry(
                    "11:30",
                    "private endpoint configuration fixed",
                    step(FIXED.name, "the certificate is renewed, the rule staged"),
                ),
            ),
        ),
        tags=frozenset({"incident"}),
    )
]
