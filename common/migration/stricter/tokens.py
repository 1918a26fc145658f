"""Policies, token roles and templates through which Vault lets a caller choose more access than was meant."""

import re
from collections.abc import Iterator

from holdfast.common.migration.inventory import Inventory
from holdfast.common.migration.stricter.difference import Difference
from holdfast.common.migration.stricter.policies import read_rules
from holdfast.common.policy_patterns import matches

_LOGIN_METADATA = re.compile(r"\{\{\s*identity\.entity\.aliases\.[^.}]+\.metadata\.[^}]+\}\}")
_CREATION_PATHS = ("auth/token/create", "auth/token/create-orphan")
_LIMITS = ("token_period", "token_explicit_max_ttl", "token_num_uses")
_PRINCIPALS = ("allowed_users", "default_user", "allowed_domains")


def _find_bound_creators(inventory: Inventory) -> Iterator[str]:
    """Yield the policies that create tokens without sudo, in the namespaces in which some policy restricts."""
    for namespace in inventory.namespaces():
        rules = read_rules(inventory, namespace)
        if not any(one.rule.is_denial or one.rule.has_constraints for one in rules):
            continue
        creators = {
            one.policy
            for one in rules
            if one.rule.capabilities & {"update", "sudo", "deny"} == {"update"}
            and any(matches(one.rule.pattern, path) for path in _CREATION_PATHS)
        }
        yield from (f"{namespace}sys/policies/acl/{name}" for name in sorted(creators))


def _find_roles_with_unlimited_batch_tokens(inventory: Inventory) -> Iterator[str]:
    for namespace in inventory.namespaces():
        for path, role in inventory.objects(f"{namespace}auth/token/roles/"):
            limits = [name for name in _LIMITS if role.get(name)]
            if limits and role.get("token_type") != "service":
                yield f"{path}: {', '.join(limits)}"


def _find_policies_with_login_metadata(inventory: Inventory) -> Iterator[str]:
    for namespace in inventory.namespaces():
        for path, policy in inventory.objects(f"{namespace}sys/policies/acl/"):
            if _LOGIN_METADATA.search(policy.get("policy") or ""):
                yield path


def _find_principal_lists_from_logins(inventory: Inventory) -> Iterator[str]:
    for mount in inventory.mounts("ssh"):
        for path, role in inventory.objects(f"{mount.path}roles/"):
            for name in _PRINCIPALS:
                entries = (entry.strip() for entry in (role.get(name) or "").split(","))
                if role.get(f"{name}_template") and any(map(_LOGIN_METADATA.fullmatch, entries)):
                    yield f"{path}: {name}"


DIFFERENCES = (
    Difference(
        "token creation",
        _find_bound_creators,
        "A token that a holder of these policies creates keeps the holder's denials, conditions and CIDRs. If it must"
        " have more access than its creator, create it from a token role with allowed_policies.",
        "In Vault, a holder of this policy can shed a denial by creating a token without the denying policy.",
    ),
    Difference(
        "batch token limits",
        _find_roles_with_unlimited_batch_tokens,
        "A batch token from these roles ends with the role's period or explicit maximum TTL, and is rejected if the"
        " role has a use limit. If clients request batch tokens, give them a role without these limits.",
        "Vault issues batch tokens from this role without these limits. Set token_type=service.",
    ),
    Difference(
        "login metadata",
        _find_policies_with_login_metadata,
        "These policies use the alias metadata of each token's own login. A client must log in again to get a changed"
        " value.",
        "Vault fills this policy's templates from the alias's last login, which can be another client's.",
    ),
    Difference(
        "SSH principals",
        _find_principal_lists_from_logins,
        "These roles ignore a value from a login's metadata that contains a comma. Keep lists of principals in an"
        " entity's or a group's metadata, or in an alias's custom_metadata.",
        "Vault splits the value at commas, so whoever controls the claim chooses the certificate's principals.",
    ),
)
