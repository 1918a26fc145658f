"""Settings of engines that Vault accepts although they cannot take effect, or restrict nothing."""

from collections.abc import Iterator

from holdfast.common.extended_key_usages import FLAGS, KEY_USAGES, normalize_usage, to_oids
from holdfast.common.migration.inventory import Inventory
from holdfast.common.migration.stricter.difference import Difference

_URLS = ("issuing_certificates", "crl_distribution_points", "delta_crl_distribution_points", "ocsp_servers")


def _find_unused_mfa_devices(inventory: Inventory) -> Iterator[str]:
    for mount in inventory.mounts("aws"):
        for path, role in inventory.objects(f"{mount.path}roles/"):
            if role.get("mfa_serial_number") and role.get("credential_type") != "session_token":
                yield path


def _find_redis_roles_without_rules(inventory: Inventory) -> Iterator[str]:
    for mount in inventory.mounts("database"):
        for path, role in inventory.objects(f"{mount.path}roles/"):
            if role.get("db_name") and not role.get("creation_statements"):
                plugin = inventory.read(f"{mount.path}config/{role['db_name']}").get("plugin_name")
                if plugin in ("redis-database-plugin", "valkey-database-plugin"):
                    yield path


def _find_unexpanded_urls(inventory: Inventory) -> Iterator[str]:
    for mount in inventory.mounts("pki"):
        switches = {f"{mount.path}config/urls": "enable_templating"}
        for issuer in inventory.read(f"{mount.path}issuers/").get("keys") or ():
            switches[f"{mount.path}issuer/{issuer}"] = "enable_aia_url_templating"
        for path, switch in switches.items():
            settings = inventory.read(path)
            if not settings.get(switch) and any("{{" in url for name in _URLS for url in settings.get(name) or ()):
                yield f"{path}: {switch} is false"


def _find_unknown_usages(inventory: Inventory) -> Iterator[str]:
    for mount in inventory.mounts("pki"):
        for path, role in inventory.objects(f"{mount.path}roles/"):
            usages, purposes = role.get("key_usage") or (), role.get("ext_key_usage") or ()
            if usages and KEY_USAGES.keys().isdisjoint(map(normalize_usage, usages)):
                yield f"{path}: key_usage"
            if purposes and not (to_oids(purposes) or any(map(role.get, (*FLAGS, "ext_key_usage_oids")))):
                yield f"{path}: ext_key_usage"


DIFFERENCES = (
    Difference(
        "PKI roles without a usage",
        _find_unknown_usages,
        "These roles issue nothing and cannot be imported, because none of the usages that they list is known."
        " Correct the names, or write [] for no restriction.",
        "Vault issues certificates that are valid for every usage.",
    ),
    Difference(
        "AWS MFA",
        _find_unused_mfa_devices,
        "These roles issue nothing, because mfa_serial_number applies only to session_token. Remove the parameter.",
        "Vault issues this role's credentials without an MFA code.",
    ),
    Difference(
        "Redis roles without rules",
        _find_redis_roles_without_rules,
        'These roles issue nothing. Write their creation_statements: ["~*", "+@read"] lets users read every key.',
        "Vault issues users that can read every key.",
    ),
    Difference(
        "PKI URL templates",
        _find_unexpanded_urls,
        "No certificate is issued with these URLs, because their templates are not expanded. Enable templating.",
        "Vault puts the unexpanded templates into certificates.",
    ),
)
