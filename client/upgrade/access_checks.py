"""The checks of `changes.py` for what logins and new tokens are granted."""

from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from holdfast.client.upgrade.checks import DEFAULT_TTL_S, Check, Findings, policies, roles
from holdfast.client.upgrade.survey import Mount, Survey
from holdfast.proto.errors import HoldfastError, NotFound

_GROUPS_PARAMETER = {"auth/jwt": "groups_claim", "auth/oidc": "groups_claim", "auth/gcp": "add_group_aliases"}
_ALWAYS_REPORT_GROUPS = ("auth/ldap", "auth/github", "auth/azure")
_DIRECTORY_PATHS = {"auth/ldap": "config", "auth/kerberos": "config/ldap"}


def in_vault_mode(check: Check) -> Check:
    """Return a check that finds nothing unless the cluster is in Vault mode."""
    return lambda survey: check(survey) if survey.read("sys/config/vault-mode").get("enabled") else iter(())


def logins_without_groups(survey: Survey) -> Findings:
    """Find the logins that report no groups, on mounts that have external groups."""
    for mount in survey.mounts():
        if not mount.type.startswith("auth/") or mount.type in _ALWAYS_REPORT_GROUPS:
            continue
        aliases = survey.read(f"{mount.namespace}identity/group-alias/id/").get("key_info", {})
        if all(alias["mount_accessor"] != mount.entry["accessor"] for alias in aliases.values()):
            continue
        if parameter := _GROUPS_PARAMETER.get(mount.type):
            for path, role in survey.objects(f"{mount.path}role/"):
                if role and not role.get(parameter):
                    yield f"{path}: no {parameter}"
        elif mount.type != "auth/kerberos":
            yield f"{mount.path}: logins that report no groups"
        elif not survey.read(f"{mount.path}config").get("add_group_aliases"):
            yield f"{mount.path}config: no add_group_aliases"


def _directories(survey: Survey) -> Iterator[tuple[str, dict[str, Any]]]:
    for mount in survey.mounts(*_DIRECTORY_PATHS):
        path = mount.path + _DIRECTORY_PATHS[mount.type]
        if config := survey.read(path):
            yield path, config


def ldap_group_attributes(survey: Survey) -> Findings:
    """Find the group searches whose entries may lack `groupattr`."""
    for path, config in _directories(survey):
        if config["groupdn"] and not config.get("use_token_groups") and config["groupattr"] not in ("", "cn"):
            yield f"{path}: groupattr={config['groupattr']}"


def ldap_member_names(survey: Survey) -> Findings:
    """Find the group searches by user name, which include the default one."""
    for path, config in _directories(survey):
        is_by_name = not config["groupfilter"] or ".Username" in config["groupfilter"]
        if config["groupdn"] and not config.get("use_token_groups") and is_by_name:
            yield path


def ldap_connections(survey: Survey) -> Findings:
    """Find the settings with which a server could not be reached, or some users could not be found."""
    engines = [f"{mount.path}config" for mount in survey.mounts("ldap", "openldap")]
    for path in (*(path for path, _ in _directories(survey)), *engines):
        if "/" in survey.read(path).get("url", "").replace("://", ""):
            yield f"{path}: url has a path"
    for path, config in _directories(survey):
        if config["groupdn"] and config.get("max_page_size", 0) > 0:
            yield f"{path}: max_page_size"
        if config["upndomain"] and not config["binddn"] and not config["discoverdn"]:
            yield f"{path}: upndomain without binddn"


def userinfo_roles(survey: Survey) -> Findings:
    """Find the OIDC roles that use a claim other than the subject."""
    for path, role in roles(survey, "auth/jwt", "auth/oidc"):
        if role.get("role_type") == "oidc" or role.get("allowed_redirect_uris"):
            used = {role["user_claim"], role["groups_claim"]}
            used.update(role["bound_claims"] or (), role["claim_mappings"] or ())
            if claims := sorted(used - {"", "sub"}):
                yield f"{path}: {', '.join(claims)}"


def fetched_keys(survey: Survey) -> Findings:
    """Find the auth methods that fetch their signing keys."""
    for mount in survey.mounts("auth/jwt", "auth/oidc"):
        config = survey.read(f"{mount.path}config")
        if any(config.get(name) for name in ("jwks_url", "jwks_pairs", "oidc_discovery_url")):
            yield mount.path
    yield from (mount.path for mount in survey.mounts("auth/azure", "auth/gcp"))


def token_cidrs(survey: Survey) -> Findings:
    """Find the roles and policies that create tokens without their creator's CIDRs."""
    yield from (path for path, role in roles(survey, "auth/token") if role and not role.get("token_bound_cidrs"))
    yield from policies("orphan_creation")(survey)


def token_roles(survey: Survey) -> Findings:
    """Find the token roles with a setting whose effect changes."""
    for path, role in roles(survey, "auth/token"):
        if role and (changes := list(_token_role_changes(role))):
            yield f"{path}: {'; '.join(changes)}"


def _token_role_changes(role: Mapping[str, Any]) -> Iterator[str]:
    limits = [name for name in ("token_period", "token_explicit_max_ttl", "token_num_uses") if role.get(name)]
    if limits and role.get("token_type") != "service":
        yield f"batch tokens ignore {', '.join(limits)}"
    if role.get("token_type") in ("service", "batch"):
        yield "token_type overrides the requested type"
    omits_default = role.get("token_no_default_policy")
    has_allowed_list = role.get("allowed_policies") or role.get("allowed_policies_glob")
    if _lists_default(role, "disallowed") or (
        omits_default and has_allowed_list and not _lists_default(role, "allowed")
    ):
        yield "a request with the default policy is rejected"
    elif omits_default and not has_allowed_list:
        yield "tokens can get the default policy"
    if not role.get("orphan"):
        yield "no_parent is ignored"


def _lists_default(role: Mapping[str, Any], kind: str) -> bool:
    patterns = [*(role.get(f"{kind}_policies") or ()), *(role.get(f"{kind}_policies_glob") or ())]
    return any(fnmatchcase("default", pattern.lower()) for pattern in patterns)


def token_periods(survey: Survey) -> Findings:
    """Find the token roles and the tokens whose period exceeds their mount's maximum TTL."""
    for mount in survey.mounts("auth/token"):
        maximum_s = survey.read(f"{mount.namespace}sys/auth/token/tune").get("max_lease_ttl") or DEFAULT_TTL_S
        for path, role in survey.objects(f"{mount.path}roles/"):
            if (role.get("token_period") or 0) > maximum_s:
                yield f"{path}: token_period exceeds {maximum_s} s"
        for token in _tokens(survey, mount):
            if token["path"].startswith("auth/token/") and token.get("period", 0) > maximum_s:
                yield f"{mount.path}accessors: {token['accessor']}: period exceeds {maximum_s} s"


def _tokens(survey: Survey, mount: Mount) -> Iterator[dict[str, Any]]:
    """Yield a namespace's tokens, up to the first lookup that fails. A lookup by accessor does not reveal the token."""
    path = f"{mount.path}lookup-accessor"
    for accessor, _ in survey.scan(f"{mount.path}accessors"):
        try:
            yield survey.client.logical.write(path, {"accessor": accessor}).data or {}
        except NotFound:  # it has expired
            continue
        except HoldfastError as error:
            survey.gaps.append(f"{path}: {error.message}")
            return
