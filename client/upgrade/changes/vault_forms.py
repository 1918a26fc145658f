"""The rows of Vault mode that apply to every cluster: which objects behave differently, in each mode."""

from collections.abc import Callable, Iterator
from typing import Any

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey, is_kv_v1
from holdfast.common import extended_key_usages as usages
from holdfast.common.globs import matches_glob
from holdfast.common.migration.inventory import Mount

type _Find = Callable[[Survey], Findings]

_VAULT_MODE = "sys/config/vault-mode"
_TOKEN_TTL_S = 768 * 3600
"""The TTL of a token for which nothing sets one."""
_WITHOUT_DEFAULT_TTL = ("kv", "pki", "totp", "transform", "transit")
"""The engines whose results do not get the default TTL."""


def _if_vault_mode(find: _Find, *, is_on: bool) -> _Find:
    """Limit a check to the clusters in one mode. If the mode cannot be read, the check runs."""
    return lambda survey: find(survey) if survey.read(_VAULT_MODE).get("enabled", is_on) == is_on else iter(())


def _read_system_ttls(survey: Survey) -> dict[str, Any]:
    """Return the TTLs of node.yaml, which a mount that cannot be tuned reports. An unset default equals the maximum."""
    return survey.read("sys/mounts/cubbyhole/tune")


def _name_vault_mode(_: Survey) -> Findings:
    yield f"{_VAULT_MODE}: off"


def _list_audit_devices(survey: Survey) -> Findings:
    return (f"sys/audit/{path}" for path in survey.read("sys/audit"))


def _find_shortened_defaults(survey: Survey) -> Findings:
    """Find the mounts whose own maximum TTL has lengthened their default."""
    system = _read_system_ttls(survey)
    if not system or system["default_lease_ttl"] < system["max_lease_ttl"]:
        return
    for mount in survey.mounts():
        config = mount.entry["config"]
        if mount.type in _WITHOUT_DEFAULT_TTL or config["default_lease_ttl"]:
            continue
        default_s = config["max_lease_ttl"]
        if mount.type.startswith("auth/"):
            default_s = min(default_s, _TOKEN_TTL_S)
        if default_s > system["max_lease_ttl"]:
            yield f"{mount.path}: {default_s} s becomes {system['max_lease_ttl']} s"


def _find_long_token_default(survey: Survey) -> Findings:
    system = _read_system_ttls(survey)
    if system and system["default_lease_ttl"] == system["max_lease_ttl"] > _TOKEN_TTL_S:
        yield f"max_lease_ttl in node.yaml: {system['max_lease_ttl']} s"


def _find_long_periods(survey: Survey) -> Findings:
    """Find the token roles and the tokens whose period exceeds the maximum TTL of `auth/token`."""
    for mount in survey.mounts("auth/token"):
        if not (maximum_s := survey.read(f"{mount.namespace}sys/auth/token/tune").get("max_lease_ttl")):
            continue
        for path, role in survey.objects(f"{mount.path}roles/"):
            if role.get("token_period", 0) > maximum_s:
                yield f"{path}: token_period exceeds {maximum_s} s"
        accessors = survey.scan(f"{mount.path}accessors")
        for token in survey.look_up(f"{mount.path}lookup-accessor", "accessor", accessors):
            if token["path"].startswith("auth/token/") and token.get("period", 0) > maximum_s:
                yield f"{mount.path}accessors: {token['accessor']}: period exceeds {maximum_s} s"


def _find_unrenewable_leases(survey: Survey) -> Findings:
    for mount in survey.mounts("database"):
        yield from _find_disallowed_roles(survey, mount)
    for mount in survey.mounts("aws"):
        yield from _find_users_without_role(survey, mount)


def _find_disallowed_roles(survey: Survey, mount: Mount) -> Iterator[str]:
    for path, role in survey.objects(f"{mount.path}roles/"):
        name = path.removeprefix(f"{mount.path}roles/")
        connection = survey.read(f"{mount.path}config/{role['db_name']}") if role else {}
        if connection and not any(matches_glob(name, pattern) for pattern in connection["allowed_roles"] or ()):
            yield f"{path}: not in the allowed_roles of {role['db_name']}"


def _find_users_without_role(survey: Survey, mount: Mount) -> Iterator[str]:
    """Find the renewable leases, which are those of IAM users, whose role is deleted or issues no users."""
    lookup = f"{mount.namespace}sys/leases/lookup"
    for route in ("creds", "sts"):
        prefix = f"{mount.path.removeprefix(mount.namespace)}{route}/"
        for folder in survey.read(f"{lookup}/{prefix}").get("keys", ()):
            role = survey.read(f"{mount.path}roles/{folder.removesuffix('/')}")
            if "iam_user" in role.get("credential_type", ""):
                continue
            ids = (prefix + folder + name for name in survey.scan(f"{lookup}/{prefix}{folder.removesuffix('/')}"))
            if any(lease["renewable"] for lease in survey.look_up(lookup, "lease_id", ids)):
                yield f"{mount.namespace}{prefix}{folder}: the role issues no IAM users"


def _list_pki_roles(survey: Survey) -> Iterator[tuple[str, dict[str, Any]]]:
    for mount in survey.mounts("pki"):
        yield from ((path, role) for path, role in survey.objects(f"{mount.path}roles/") if role)


def _find_ignored_usages(survey: Survey) -> Findings:
    for path, role in _list_pki_roles(survey):
        names = role["ext_key_usage"] or ()
        ignored = [name for name in names if usages.to_oids([name]) and not usages.is_known_to_vault(name)]
        if ignored and not usages.is_restricted_only_in_holdfast(role):
            yield f"{path}: {', '.join(ignored)}"


def _find_roles_without_backdating(survey: Survey) -> Findings:
    return (path for path, role in _list_pki_roles(survey) if role["not_before_duration"] == 0)


def _find_unversioned_mounts(survey: Survey) -> Findings:
    for mount in survey.mounts("kv"):
        if is_kv_v1(mount) and not mount.entry["config"]["default_lease_ttl"]:
            yield mount.path


CHECKS = (
    Check(
        "Vault's API",
        _if_vault_mode(_name_vault_mode, is_on=False),
        "The HTTP API gets Vault's statuses, response formats and defaults. Test the programs that use it.",
    ),
    Check(
        "audit format",
        _if_vault_mode(_list_audit_devices, is_on=False),
        "Entries get Vault's fields, operations and error phrases, and token metadata is readable."
        " Update the programs that parse these logs.",
    ),
    Check(
        "default TTL",
        _if_vault_mode(_find_shortened_defaults, is_on=False),
        "A mount's max_lease_ttl stops lengthening its default TTL. To keep the TTL, tune default_lease_ttl.",
    ),
    Check(
        "token periods",
        _if_vault_mode(_find_long_periods, is_on=False),
        "On the HTTP API, the maximum TTL caps each period. Renew more often, or tune max_lease_ttl of auth/token.",
    ),
    Check(
        "PKI key usages",
        _if_vault_mode(_find_ignored_usages, is_on=False),
        "These names in ext_key_usage add no usage. Write them without a prefix or underscores, as in ClientAuth.",
    ),
    Check(
        "PKI backdating",
        _if_vault_mode(_find_roles_without_backdating, is_on=False),
        "not_before_duration=0 backdates a certificate by 30 seconds. For less, write 1s.",
    ),
    Check(
        "KV version 1",
        _if_vault_mode(_find_unversioned_mounts, is_on=False),
        "On the HTTP API, a secret without a ttl key gets the default TTL as its lease_duration."
        " If clients poll by that value, tune default_lease_ttl.",
    ),
    Check(
        "token TTL",
        _if_vault_mode(_find_long_token_default, is_on=True),
        "A token for which nothing sets a TTL gets 768 hours. To keep the TTL, set default_lease_ttl in node.yaml.",
    ),
    Check(
        "lease renewal",
        _if_vault_mode(_find_unrenewable_leases, is_on=True),
        "The leases of these roles stop renewing. Restore the role, or let the applications request new credentials.",
    ),
)
