"""Corrections of watches, the SDK's cache, and the rules for events and filtered lists."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="KV secrets",
        area="watches and transit keys",
        change="A watch on a secret ends, or is rejected, if its token cannot decrypt the current version",
        action="Grant the right to decrypt, or watch the folder",
        reason="security",
        advisories=("HF-018",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="the SDK's cache",
        change="`CachedKv` reads a numbered version again after `max_age_s`. During an outage, it does not serve a"
        " secret whose last read was rejected",
        action="",
        reason="security",
        advisories=("HF-018", "HF-168"),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="rules that override `subscribe`",
        change="Writing a policy in which a rule with `read` overrides one with `subscribe` returns a warning, and so"
        " status 200 instead of 204. `operator diagnose` reports such a rule",
        action="Add `list`, `subscribe` and `subscribe_event_types` to the rule",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="list filters on equivalent routes",
        change="In Vault mode, a list filter also covers equivalent routes, such as `sys/policy`, when a broader rule"
        " decides the list",
        action="",
        reason="security",
        advisories=("HF-161",),
        wider_access="",
        check="your clients and scripts",
    ),
)
