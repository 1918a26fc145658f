"""Reads Vault's auth methods and secrets engines: their mounts, tuning, configuration, users and roles."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from holdfast.client.migration import rules, vault_transit
from holdfast.client.migration.model import Document, Inventory, Listing
from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.report import Severity
from holdfast.client.migration.vault_objects import read_collection, to_document
from holdfast.client.migration.verification.stores import VaultStore
from holdfast.common.migration.declared import PARAMETERS

_SYSTEM_TTL_S = 768 * 3600
_LOCKOUT = {**rules.DEFAULT_LOCKOUT, "lockout_disable": False}
_NOT_TUNING = ("description", "options", "external_entropy_access", *(f"user_{name}" for name in _LOCKOUT))


@dataclass(frozen=True)
class AuthMount:
    """An auth method in the source. `path` is the full path with a trailing slash, such as `team/auth/jwt/`."""

    path: str
    type: str
    copied: bool


@dataclass(frozen=True)
class _Readable:
    """What Vault's API returns of a type of mount."""

    collections: Mapping[str, str]
    """The kind of object under each list path."""
    advice: str = ""
    """What remains to be done manually, with {} for the mount's path."""
    config: Sequence[str] = ()
    """The fields of `config`, one of which is set once the mount is configured."""


_JWT = _Readable({"role": "role"}, config=("jwks_url", "jwks_pairs", "jwt_validation_pubkeys", "oidc_discovery_url"))
_READABLE = {
    "auth/token": _Readable({"roles": "role"}),
    "auth/userpass": _Readable(
        {"users": "user"}, "passwords cannot be read: set each with `holdfast write {}users/NAME password=-`"
    ),
    "auth/approle": _Readable(
        {"role": "role"}, "secret ids cannot be read: generate new ones with `holdfast write -f {}role/NAME/secret-id`"
    ),
    "auth/jwt": _JWT,
    "auth/oidc": _JWT,
    "auth/kubernetes": _Readable({"role": "role"}, config=("kubernetes_host",)),
    "auth/cert": _Readable({"certs": "role"}, config=tuple(PARAMETERS["auth/cert/config"])),
    "auth/ldap": _Readable(
        {"groups": "LDAP group", "users": "user"},
        "bindpass cannot be read: write {}config again, with its token limits",
    ),
    **dict.fromkeys(
        ("auth/aws", "auth/azure", "auth/gcp", "auth/github", "auth/kerberos"),
        _Readable({}, "only the mount, its tuning and its aliases are copied: write its configuration and roles"),
    ),
    "auth/radius": _Readable(
        {},
        "only the mount, its tuning and its aliases are copied: write its users, and its configuration with"
        " reauthenticate_on_renewal=true to check renewals as Vault does",
    ),
    "transit": _Readable({}),
    "pki": _Readable(
        {"roles": "role"},
        "CA keys cannot be read: import or generate an issuer. Certificates, revocations and the URL, CRL and ACME"
        " settings are not copied",
    ),
    "ssh": _Readable(
        {"roles": "role"}, "the CA key cannot be read: import or generate one with `holdfast write {}config/ca`"
    ),
    "database": _Readable(
        {"roles": "role"},
        "connection passwords cannot be read: configure each connection again. Static roles are not copied, because"
        " creating one rotates a password that Vault still serves",
    ),
}

_HIDDEN = {"oidc_client_id": "oidc_client_secret", "token_reviewer_jwt_set": "token_reviewer_jwt"}
"""The fields of a configuration that imply a credential, which Vault does not return."""


def read_auth_methods(api: VaultStore, namespace: str, inventory: Inventory) -> Iterator[tuple[str, AuthMount]]:
    """Add a namespace's auth methods to the inventory, and yield each with its accessor."""
    path, prefix = f"{namespace}sys/auth", f"{namespace}auth/"
    with inventory.record_denial(path):
        table = api.require(path)
        inventory.listings.append(Listing("auth method", path, frozenset(table), prefix, removable=False, table=True))
        for name, entry in sorted(table.items()):
            if isinstance(entry, Mapping):
                copied = read_mount(api, namespace, f"auth/{name}", entry, inventory)
                yield entry["accessor"], AuthMount(prefix + name, rules.mount_type(entry), copied)


def read_mount(api: VaultStore, namespace: str, path: str, entry: Mapping[str, Any], inventory: Inventory) -> bool:
    """Add a mount other than KV to the inventory, with its contents. Return whether it is copied."""
    name, type_, is_auth = namespace + path, rules.mount_type(entry), path.startswith("auth/")
    route = f"auth/{type_}" if is_auth else type_
    if route not in _READABLE or inventory.excludes(name.rstrip("/")):
        if any(declared.startswith(f"{route}/") for declared in PARAMETERS):
            inventory.leave_out(name, f"the engine {type_} is not copied: configure it again in the target")
        else:
            inventory.report(
                Severity.LEFT_OUT,
                "mount",
                name,
                rules.describe_missing_plugin("auth" if is_auth else "secret", type_),
            )
        return False
    aliases = {"local_aliases": True} if is_auth and entry.get("local") else {}  # Vault always behaves so
    mount = Document(
        "auth method" if is_auth else "mount",
        name,
        f"{namespace}sys/{'' if is_auth else 'mounts/'}{path.rstrip('/')}",
        to_parameters(name, entry, inventory) | aliases,
        () if type_ == "token" else ("type", "local"),
        select=lambda stored, _wanted: {**stored, "type": stored.get("type_alias") or stored["type"]},
        source_id=entry["accessor"] if is_auth else "",
        id_field="accessor",
        guards=(name,),
    )
    inventory.documents.append(mount)
    read_tuning(api, mount, inventory)
    if type_ == "transit":
        vault_transit.read(api, name, inventory)
    with inventory.record_denial(name):
        grants = [replace(document, grant=True) for document in _read_contents(api, name, route, inventory)]
        inventory.documents += grants
    return True


def to_parameters(name: str, entry: Mapping[str, Any], inventory: Inventory) -> dict[str, Any]:
    """Return the parameters that enable a mount, without options, which the native API accepts only if they apply."""
    data = rules.mount_parameters(name, entry, inventory.report)
    if (unused := sorted(data.pop("options").keys() - {"version"})) and inventory.whole:
        inventory.leave_out(name, f"these options have no effect, and are not copied: {', '.join(unused)}")
    return data


def read_tuning(api: VaultStore, mount: Document, inventory: Inventory) -> None:
    """Add a mount's effective tuning, which includes the TTL limits in the Vault server's configuration."""
    type_, path, is_auth = rules.mount_type(mount.data), f"{mount.path}/tune", mount.kind == "auth method"
    defaults = {**dict.fromkeys(rules.TTLS, _SYSTEM_TTL_S), **({} if type_ == "token" else rules.TUNING)}
    if is_auth and type_ != "token":
        defaults["token_type"] = "default-service"  # noqa: S105

    def decode(response: Mapping[str, Any]) -> dict[str, Any]:
        lockout = {name: response[f"user_{name}"] for name in _LOCKOUT if f"user_{name}" in response}
        return {name: response[name] for name in response.keys() - _NOT_TUNING} | {"user_lockout_config": lockout}

    def with_defaults(tuning: Mapping[str, Any]) -> dict[str, Any]:
        """Spell out every setting, so that one that the source has reset is compared too."""
        data = {name: tuning.get(name) or default for name, default in defaults.items()}
        if type_ in rules.WITH_LOCKOUT:
            lockout = tuning.get("user_lockout_config") or {"lockout_disable": type_ == "approle"}
            # 0 selects a default, but AppRole locks no role if every setting is 0.
            unset = _LOCKOUT | ({"lockout_threshold": 0} if type_ == "approle" else {})
            data["user_lockout_config"] = {
                name: type(default)() if lockout.get(name, default) == default else lockout[name]
                for name, default in unset.items()
            }
        return data | {"default_lease_ttl": min(data[name] for name in rules.TTLS)}

    with inventory.record_denial(path, guards=(mount.name,)):
        data, problem = {}, ""
        try:
            data = with_defaults(rules.mount_tuning(mount.name, type_, decode(api.require(path)), inventory.report))
        except Unsupported as error:
            problem = str(error)
        inventory.documents.append(
            Document(
                "auth tuning" if is_auth else "mount tuning",
                f"{mount.name}tune",
                path,
                data,
                tuple(data),
                select=lambda response, _wanted: with_defaults(decode(response)),
                initial=with_defaults({}),
                guards=(mount.name,),
                verbatim=True,
                unsupported=problem,
            )
        )


def _read_contents(api: VaultStore, mount: str, route: str, inventory: Inventory) -> Iterator[Document]:
    """Yield a mount's configuration, users and roles."""
    readable, path = _READABLE[route], f"{mount}config"

    def if_configured(config: Mapping[str, Any], _wanted: object = None) -> Mapping[str, Any] | None:
        return config if any(map(config.get, readable.config)) else None

    if readable.advice:
        inventory.leave_out(mount, readable.advice.format(mount))
    if readable.config and (config := if_configured(api.read(path) or {})):
        if hidden := next(filter(config.get, _HIDDEN), None):
            inventory.leave_out(path, f"{_HIDDEN[hidden]} cannot be read: write the configuration again")
        else:
            yield replace(to_document("auth config", path, f"{route}/config", config), select=if_configured)
    for name in api.list_keys(f"{mount}crls") if route == "auth/cert" else ():
        path = f"{mount}crls/{name}"
        reason = f"Vault does not return CRLs: upload it to {path}"
        inventory.documents.append(Document("CRL", path, path, {}, guards=(mount,), unsupported=reason))
    for folder, kind in readable.collections.items():
        for role in read_collection(api, kind, mount + folder, f"{route}/{folder}/*", inventory):
            yield _with_role_id(api, role) if route == "auth/approle" else role


def _with_role_id(api: VaultStore, role: Document) -> Document:
    """Entity aliases name the role ID, so an AppRole is never copied without it."""
    path = f"{role.path}/role-id"
    return replace(role, data={**role.data, **api.require(path)}, compared=(*role.compared, "role_id"), also_read=path)
