"""The behaviour changes since each release. A test compares them with the rows of the upgrade notes."""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from holdfast.client.upgrade import access_checks, certificate_checks, checks, client_checks, corrections
from holdfast.client.upgrade.access_checks import in_vault_mode


class Change(NamedTuple):
    """A behaviour change, or a precondition of every upgrade."""

    area: str
    """The first column of its row in the upgrade notes."""
    check: checks.Check | str
    """Finds the affected objects. A string names what the change depends on, which the cluster does not show."""
    advice: str = ""
    is_required: bool = False
    """Whether the command fails if the check is incomplete, because an outage cannot be ruled out."""


def _to_advice(action: str) -> str:
    """Return a cell of the upgrade notes as a sentence without links and emphasis."""
    return action and re.sub(r"\[([^]]*)]\([^)]*\)|\*\*", r"\1", action) + "."


def _declared_changes(release: str) -> tuple[Change, ...]:
    declared = corrections.load_corrections(release)
    return tuple(Change(one.area.replace("`", ""), one.check, _to_advice(one.action)) for one in declared)


_CLIENTS = "your clients and scripts"
_DEPLOYMENT = "your deployment and monitoring"
_TERRAFORM = "your Terraform configuration"

_IMPORTED_CERTIFICATES = Change(
    "renewals of imported certificates",
    certificate_checks.imports_with_missing_names,
    "Their policies lack these names, so a renewal fails or drops them: add the names at managed/policies/NAME.",
)
"""Also a precondition, because the renewal may be due several upgrades later."""

PRECONDITIONS = (
    Change("members", checks.members, "A rolling upgrade needs three unsealed voters.", is_required=True),
    Change("configuration", checks.configuration, "The new release would not start: correct the configuration."),
    Change("extras", checks.extras, "Install the new release from the `full` lock, or add these extras."),
    Change("stored objects", checks.stored_objects, "The new release's diagnose reports these: correct them first."),
    Change(
        "exportable certificate keys",
        certificate_checks.keys_exportable_despite_policy,
        "These versions are exportable, although their policy is not: at feature level 6, write"
        " exportable=false to each.",
    ),
    _IMPORTED_CERTIFICATES,
)

CHANGES: Mapping[str, Sequence[Change]] = {
    **{release: _declared_changes(release) for release in corrections.PACKAGES},
    "0.5.0": (
        Change("credentials of other namespaces", _CLIENTS),
        Change("revocations that did nothing", _CLIENTS),
        Change("Helm upgrades", _DEPLOYMENT),
        Change(
            "managed certificate lifecycles",
            certificate_checks.exportable_certificates,
            "exportable=false in their policies will no longer withhold existing keys: set it before the upgrade, or on"
            " each version at feature level 6.",
        ),
        Change(
            "managed certificate imports and reads",
            certificate_checks.pending_certificates,
            "Reading these will succeed with an empty certificate: make scripts wait until it is not empty.",
        ),
        _IMPORTED_CERTIFICATES,
        Change("many Active Directory groups", "your identity providers"),
        Change("key rotation before expiry", _CLIENTS),
        Change("clients of two sites", _CLIENTS),
        Change("initialization with a seal", _CLIENTS),
        Change("preflight and rollback", _CLIENTS),
        Change("memory for clients", _CLIENTS),
        Change("printed requests", _CLIENTS),
        Change("policy validation", _CLIENTS),
        Change("Azure attributes", _CLIENTS),
        Change(
            "external groups",
            access_checks.logins_without_groups,
            "These logins end the user's memberships in the mount's groups, with their grants, denials and MFA.",
        ),
        Change(
            "LDAP groups",
            access_checks.ldap_group_attributes,
            "Groups without this attribute now apply: review their mappings and aliases.",
        ),
        Change(
            "LDAP letter case",
            access_checks.ldap_member_names,
            "Users with a capital letter in memberUid now get those groups: review their mappings and aliases.",
        ),
        Change("LDAP searches", access_checks.ldap_connections, "Logins and connections that failed may now succeed."),
        Change(
            "OIDC UserInfo",
            access_checks.userinfo_roles,
            "These claims can come from UserInfo, whose values replace the ID token's in Vault mode.",
        ),
        Change("JWT, OIDC and cert logins", "your identity providers"),
        Change(
            "token CIDRs",
            in_vault_mode(access_checks.token_cidrs),
            "These tokens no longer inherit their creator's CIDRs: set token_bound_cidrs in a role.",
        ),
        Change("token roles", in_vault_mode(access_checks.token_roles), "Review these roles and their clients."),
        Change(
            "token periods",
            in_vault_mode(access_checks.token_periods),
            "Raise max_lease_ttl at sys/auth/token/tune, or renew more often.",
        ),
        Change(
            "mixed-case grants",
            in_vault_mode(checks.policies("mixed_case")),
            "These rules no longer need a grant of the lowercase path: remove those that must not apply.",
        ),
        Change(
            "proxy variables",
            checks.settings("proxy_variables"),
            "HTTPS_PROXY, HTTP_PROXY and NO_PROXY now take effect: check the environment of the node's service.",
        ),
        Change(
            "proxies and CAs of clients",
            client_checks.client_variables,
            "Check the environment of agents and applications too. To connect directly, add the cluster to NO_PROXY.",
        ),
        Change("VAULT_ADDR without a port", _CLIENTS),
        Change("distance and slow disks", _DEPLOYMENT),
        Change("names and timeouts", _DEPLOYMENT),
        Change("sys/capabilities", _CLIENTS),
        Change(
            "rejected renewal checks",
            checks.mounts("auth/ldap", "auth/kerberos", "auth/aws", "auth/gcp"),
            "Test a login at each: renewals now fail if the server rejects the mount's credentials.",
        ),
        Change(
            "cached signing keys",
            access_checks.fetched_keys,
            "Check each key URL and its CA: cached keys no longer hide a rejection.",
        ),
        Change("namespace in the path", _CLIENTS),
        Change("KV writes with a trailing slash", _CLIENTS),
        Change("Redis and Valkey replicas", checks.redis_connections, "Let the nodes reach their replicas."),
        Change("restores", _DEPLOYMENT),
        Change("join tokens", "your provisioning scripts"),
        Change("new performance secondaries", "your provisioning scripts"),
        Change("TTLs on followers", "each node's configuration"),
        Change("unready nodes", _DEPLOYMENT),
        Change("drivers, plugins and HSMs", _CLIENTS),
        Change("member checks", _DEPLOYMENT),
        Change("periodic tokens in a rollback", _CLIENTS),
        Change("event subscriptions", _CLIENTS),
        Change("deleted transit keys", _CLIENTS),
    ),
    "0.4.0": (
        Change("default TTL", checks.default_ttls, "Credentials without a TTL last 768h: set default_lease_ttl."),
        Change("imports from OpenBao", "the source of the import"),
        Change("migrate rollback", _CLIENTS),
        Change("idle connections", _CLIENTS),
        Change("database connections", checks.shared_connections, "max_open_connections now applies to each mount."),
        Change("promote", checks.fencing, "If fencing takes over 25 s, the API returns 503 unless async=true is sent."),
        Change("feature-level raise", _CLIENTS),
        Change("replication commands", _CLIENTS),
        Change("irrevocable leases", checks.irrevocable_leases, "Their revocation will be retried, and may succeed."),
        Change("disabling a mount", _CLIENTS),
        Change("moving a mount", _CLIENTS),
        Change(
            "revocation by prefix",
            checks.performance_replication,
            "lease revoke -prefix fails while another cluster has such leases. To judge only this cluster, pass -local"
            " or set HOLDFAST_REVOKE_LOCAL=true.",
        ),
        Change("sys/renew, sys/revoke", "your policies for single leases"),
        Change(
            "Redis and Valkey",
            checks.redis_connections,
            "Grant +acl|save +info, so that changes survive a restart.",
        ),
        Change("rotation windows", "the schedule of each secret and static role"),
        Change("rotation metrics", _DEPLOYMENT),
        Change("expiring issuers", "the validity of each PKI issuer"),
        Change("Azure workload identity", _DEPLOYMENT),
        Change("readiness", _DEPLOYMENT),
        Change("autopilot", _DEPLOYMENT),
        Change("remove-peer", _CLIENTS),
        Change("status", _CLIENTS),
        Change("system CAs", _DEPLOYMENT),
        Change("rotators", checks.rotators, "After the upgrade, request the rotation of secrets with a key again."),
        Change("changing a secret's key", _CLIENTS),
        Change("HTTP in Vault mode", _CLIENTS),
        Change("cert logins", "the intermediate CAs that your clients send"),
        Change("Azure updates", _CLIENTS),
    ),
    "0.3.0": (
        Change("audit destinations", checks.audit_destinations, "Replace these devices first.", is_required=True),
        Change("wildcards", checks.policies("wildcards"), "If clients use these paths, name them in a rule."),
        Change("recursive lists", checks.policies("recursive_lists"), "Grant list there to keep seeing their names."),
        Change("parameters that were ignored", _CLIENTS),
        Change("mounts that Terraform manages", _TERRAFORM),
        Change("Terraform", _TERRAFORM),
        Change("empty constraints", checks.unconstrained_roles, 'If a constraint was [""], write it again.'),
        Change("lists from the web UI", checks.joined_policy_names, "Write these lists again, with one name per item."),
        Change("PostgreSQL connections", checks.postgresql_options, "Remove these options, or the connections fail."),
        Change("role quotas", checks.role_quotas, "These limits are now enforced on every login: review their rates."),
        Change("cloud logins", checks.cloud_logins, "These contact the public cloud: disable those that must not."),
        Change(
            "auth configurations",
            checks.mounts("auth/aws", "auth/gcp"),
            "A write keeps an omitted external_id or custom_endpoint.",
        ),
        Change("identity/oidc/config", checks.oidc_issuers, "A write without issuer keeps it."),
        Change("spelling in reads", _CLIENTS),
        Change("PKI", checks.mounts("pki"), "New certificates have Vault's string types and order of names."),
        Change(
            "transit seal in vault.hcl",
            checks.settings("transit_seals"),
            "A stored provider keeps its port. Write the port before you add it again.",
        ),
        Change("metrics", checks.settings("public_metrics"), "These serve metrics without a token."),
        Change("agent", "your agents' configuration"),
        Change("kv move with purge protection", checks.purge_protection, "The old path of a moved secret stays taken."),
        Change("audit search", _CLIENTS),
        Change("audit volume", checks.replication, "A secondary writes a test event to its audit log periodically."),
        Change("audit location", checks.audit_devices, "Collect these logs from every node and worker."),
        Change("outbound connections", checks.outbound_logins, "Let every node reach the servers of these logins."),
        Change("health checks", _DEPLOYMENT),
        Change("Azure variables", checks.mounts("auth/azure"), "In Vault mode, AZURE_ variables override these."),
        Change("way back to Vault", checks.vault_import, "This import can be rolled back only to a new Vault."),
        Change("snapshot import", _CLIENTS),
        Change("batch token logins", _CLIENTS),
        Change("holdfast-bench run", _CLIENTS),
        Change("safety copies", _DEPLOYMENT),
        Change("enable-secondary", _CLIENTS),
        Change("update-primary", checks.replication, "It needs -confirm if the clusters have no common history."),
        Change("long promotions", checks.fencing, "After its 503, a promotion finishes unless you cancel it."),
        Change("revoked secondaries", checks.replication, "Promoting a revoked secondary begins a drill."),
        Change("scheduled snapshots", "whether the cluster was ever recovered from a lost quorum"),
        Change("operator init", _CLIENTS),
        Change("expiration", _DEPLOYMENT),
        Change("systemd", _DEPLOYMENT),
        Change("Helm chart", _DEPLOYMENT),
        Change("alerts", _DEPLOYMENT),
        Change("plugins", "the code of your Python plugins"),
    ),
    "0.2.0": (Change("releases before 0.3.0", "the changes since 0.1.0 and 0.2.0", is_required=True),),
}
"""By the last release that has the earlier behaviour."""

SUPPORTED_LEVELS = {"0.8.0": 7, "0.7.0": 6, "0.6.0": 5, "0.5.0": 4, "0.4.0": 3, "0.3.0": 2, "0.2.0": 1}
"""The highest feature level of each release, by which a member's release is recognized."""
