"""Corrections of external groups, local auth mounts, quotas and network rules."""

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction
from holdfast.client.upgrade.survey import Survey


def find_groups_without_alias(survey: Survey) -> Findings:
    """Find the external groups that have members but no alias."""
    for namespace in survey.namespaces():
        for id_, summary in survey.read(f"{namespace}identity/group/id/").get("key_info", {}).items():
            path = f"{namespace}identity/group/id/{id_}"
            group = {} if summary.get("alias") else survey.read(path)
            if group.get("type") == "external" and group.get("member_entity_ids"):
                yield path


def find_local_auth_mounts(survey: Survey) -> Findings:
    """Find the auth methods that have separate users in each cluster, but shared aliases."""
    for mount in survey.mounts():
        if mount.type.startswith("auth/") and mount.entry.get("local") and not mount.entry.get("local_aliases"):
            yield mount.path


CORRECTIONS = (
    Correction(
        feature="Policies, identities and quotas",
        area="entities of local auth mounts",
        change="At feature level 6, a migration from Vault sets the option `local_aliases` on local auth mounts. In"
        " other mounts, users with one name still share an entity across performance replicas",
        action="If a name can belong to different users, replace the mount with one that has"
        " [`local_aliases=true`](../concepts/identity.md#local-auth-mounts). Scripts must then look up and disable a"
        " user's entity in each cluster",
        reason="security",
        advisories=("HF-033",),
        wider_access="",
        check=find_local_auth_mounts,
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="external groups without an alias",
        change="A member leaves such a group at its next login or renewal, instead of keeping the group's policies",
        action="Give the group an alias if its members should stay, and otherwise delete it",
        reason="security",
        advisories=("HF-012",),
        wider_access="",
        check=find_groups_without_alias,
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="denials of renamed and merged entities",
        change="From feature level 6, a resource policy that denies an entity by name still applies after the entity is"
        " renamed, or merged into another",
        action="After earlier renames and merges, add the current name to the `Deny` statements that have the old one."
        " To end a denial, edit the statement",
        reason="security",
        advisories=("HF-056",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="`+` in a network rule",
        change="`operator diagnose` reports a rule with this path segment, and writing one over gRPC returns a warning",
        action="`+` is not a wildcard here: write one rule for each path",
        reason="security",
        advisories=("HF-160",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Restores and replication",
        area="first logins without the primary",
        change="Their tokens can look up mounts and capabilities, which `vault kv` and the web UI need",
        action="",
        reason="safety",
        wider_access="These tokens can see their mounts and capabilities",
        check="your clients and scripts",
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="exceptions to a moved mount's network rule",
        change="A wider rule inside the mount is copied too, limited to the addresses that the new path allows",
        action="",
        reason="safety",
        wider_access="The addresses of the exception keep their access after the move",
        check="your clients and scripts",
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="changed rate limits",
        change="A new `rate`, `interval` or `block_interval` restarts the count and releases blocked clients",
        action="",
        reason="Vault",
        wider_access="Blocked clients can send requests again",
        check="your clients and scripts",
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="changed lease count quotas",
        change="A quota counts the leases that were issued while it was deleted or overridden, and those of a mount"
        " that is moved to its path, instead of admitting too many",
        action="",
        reason="security",
        advisories=("HF-178",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="network rules and KV versioning",
        change="Enabling versioning copies exceptions and rules on names such as `config` to the new paths, or fails",
        action="Check [the rules](../concepts/network-rules.md) of mounts that were upgraded from version 1",
        reason="security",
        advisories=("HF-023",),
        wider_access="The addresses of an exception keep their access at the new paths",
        check="your clients and scripts",
    ),
)
