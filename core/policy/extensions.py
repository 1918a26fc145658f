"""The authenticated routes that Vault lacks, and the routes of Vault that do the same.

A wildcard in a policy that was written for Vault also matches these routes: `transit/+/orders` matches
`transit/versions/orders`. Such a match must grant nothing extra. Unless the granting rule names the route, the
policies must therefore also grant the canonical route of each effect (`plugin/effects.py`) and those in `requires`.

tests/integration/core/test_extension_routes.py compares this table with the OpenAPI document of a real Vault.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from holdfast.core.mounts.undeclared_parameters import Endpoint
from holdfast.core.plugin.effects import Check, Effect, RouteEffect, Via
from holdfast.core.request import Operation


@dataclass(frozen=True)
class Extension:
    """The routes at and below a path pattern that Vault lacks."""

    pattern: str
    requires: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """By operation: the routes, written like `Effect.route`, that a wildcard needs besides the declared effects."""
    named_by: str = ""
    """The segment that a rule must spell out to name these routes. The default is the pattern's last one."""
    unmatched: str = ""
    """Why Vault has no route for the operations that have neither an effect nor an entry in `requires`."""

    @property
    def marker(self) -> tuple[int, str]:
        """The position and the text of the segment that names these routes."""
        segments = self.pattern.split("/")
        name = self.named_by or segments[-1]
        return segments.index(name), name

    def effects(self, operation: Operation) -> list[RouteEffect]:
        """Return the entries of `requires` for an operation, as effects."""
        verb = (Operation.UPDATE if operation is Operation.CREATE else operation).value
        via = Via(f"{verb} {self.pattern}", Check.WILDCARD)
        return [RouteEffect(Effect(f"{self.marker[1]}.{verb}", route), via) for route in self.requires.get(verb, ())]


def _settings(path: str) -> dict[str, Sequence[str]]:
    """Return the requirements of routes that read and change what Vault would store at `path`."""
    read, update = [f"read {path}"], [f"update {path}"]
    return {"read": read, "list": read, "update": update, "delete": update}


_METADATA = _settings("metadata/{path...}")
_HIDE, _REVEAL = "update delete/{path...}", "update undelete/{path...}"
_READ_AUDIT, _READ_POLICIES = "read /sys/audit", "list /sys/policies/acl"
_PRIVATE_KEY = ["update keys/generate/exported"]
_MEMBERS = ["read /sys/storage/raft/configuration"]
_MEMBERSHIP = {
    "read": _MEMBERS,
    "list": _MEMBERS,
    "update": ["update /sys/storage/raft/join"],
    "delete": ["update /sys/storage/raft/remove-peer"],
}
_PROMOTION = {"update": ["update /sys/replication/performance/secondary/promote"]}
_JWT = (Extension("config/bearer", _settings("config")), Extension("explain", {"update": ["read role/{role}"]}))

_STATELESS = "it neither reveals nor changes stored data"
_DELEGATES = "the handler authorizes what it does for the caller on Vault's routes"
_MANAGED = "Vault has no managed certificates; signing one is checked at issue/ROLE"
_KEY_SHARES = "Vault's route needs key shares instead of a policy, and so does this one"
_NEW_FEATURE = "Vault has no such feature in its API, and the route needs sudo"

EXTENSIONS: Mapping[str, Sequence[Extension]] = {
    "kv": (
        Extension("attributes", {"update": [*_METADATA["update"], _HIDE, _REVEAL]}),
        Extension("backup"),
        Extension("import"),
        Extension("purge"),
        Extension("random-password", unmatched=_STATELESS),
        Extension("recover", {"update": [_REVEAL]}),
        Extension(
            "resource-policy",
            {**_METADATA, "update": [*_METADATA["update"], _HIDE, _REVEAL], "delete": [*_METADATA["delete"], _REVEAL]},
        ),
        Extension("restore", unmatched=_DELEGATES),
        Extension("rotation", _METADATA),
        Extension("rotators", _settings("config")),
        Extension("stages"),
        Extension("validate-resource-policy", unmatched=_STATELESS),
    ),
    "transit": (
        Extension("config/recovery", _settings("config/keys")),
        Extension("deleted"),
        Extension("jose"),
        Extension("recover", {"update": ["update restore/{name}"]}),
        Extension("recover-both", {"update": ["update restore/{name}"]}),
        Extension("sealed-backup", {"read": ["read backup/{name}"]}),
        Extension("sealed-restore"),
        Extension("versions"),
    ),
    "pki": (
        Extension("certs/detailed"),
        Extension("config/recovery", unmatched=_MANAGED),
        Extension("managed/jose", {"update": _PRIVATE_KEY}, named_by="managed"),
        Extension("managed/private", {"read": _PRIVATE_KEY}, named_by="managed"),
        Extension("managed", unmatched=_MANAGED),
    ),
    "ssh": (Extension("config/issuers"), Extension("issuer"), Extension("issuers")),
    "auth/approle": tuple(
        Extension(f"role/{{role_name}}/token-{name}")
        for name in ("explicit-max-ttl", "no-default-policy", "period", "policies", "type")
    ),
    "auth/jwt": _JWT,
    "auth/oidc": _JWT,
    "auth/token": (Extension("access-key"),),
    "sys": (
        Extension("access-analysis", {"update": [_READ_POLICIES, "list /auth/token/accessors"]}),
        Extension("attention", {"read": ["read /sys/mounts", "read /sys/auth"]}),
        Extension("audit-search", {"update": [_READ_AUDIT]}),
        Extension("audit-verify", unmatched="it only checks lines that the caller already has"),
        Extension("azure-vault", unmatched=_NEW_FEATURE),
        Extension("cluster-ca", _MEMBERSHIP),
        Extension("capacity", {"read": ["read /sys/in-flight-req", "list /auth/token/accessors"]}),
        Extension("config/vault-mode", unmatched="a change needs a root token; a read only returns the setting"),
        Extension("control-group/deny", unmatched="only a request's approvers may deny it"),
        Extension("control-group/own", unmatched="it serves only the caller's own requests"),
        Extension("control-group/pending", unmatched="it lists only the caller's own requests and approvals"),
        Extension("destinations", {"read": ["read /sys/mounts", "read /sys/auth"]}),
        Extension("diagnostics", {"read": ["read /sys/mounts", "read /sys/auth", _READ_POLICIES]}),
        Extension("drill/end", unmatched=_NEW_FEATURE),
        Extension("feature-level", unmatched=_NEW_FEATURE),
        Extension("generate-root-token", unmatched=_KEY_SHARES),
        Extension("import", unmatched="an import needs a root token; a read only returns its phase"),
        Extension("inconsistencies", unmatched=_NEW_FEATURE),
        Extension("internal/help", unmatched=_STATELESS),
        Extension("internal/stored-name", unmatched=_DELEGATES),
        Extension("leases/after-rollback", unmatched="it needs a root token"),
        Extension("leases/obligations", unmatched=_NEW_FEATURE),
        Extension("join", _MEMBERSHIP),
        Extension("join-node", _MEMBERSHIP),
        Extension("join-token", _MEMBERSHIP),
        Extension("kv", unmatched=_DELEGATES),
        Extension("network-rules", unmatched=_NEW_FEATURE),
        Extension("notifications", unmatched="a write needs sudo, or a rule that names the route"),
        Extension("person-removal/search", {"update": ["list /identity/entity/name"]}, named_by="person-removal"),
        Extension("person-removal/preview", {"update": [_READ_AUDIT]}, named_by="person-removal"),
        Extension("person-removal", unmatched="it needs sudo, and the handler checks the routes of the entity"),
        Extension("policy-validate", unmatched=_STATELESS),
        Extension("restore-repair", unmatched=_NEW_FEATURE),
        Extension("purge-hold", unmatched=_NEW_FEATURE),
        Extension("rekey/stored-keys", {"update": ["read /sys/rekey/backup"], "delete": ["delete /sys/rekey/backup"]}),
        Extension("rekey/recover", {"update": ["update /sys/rekey/init"]}),
        Extension("replication/dr/primary/config", {"update": ["update /sys/replication/dr/primary/enable"]}),
        Extension("replication/dr/unsent/{path...}", {"read": ["read /sys/raw/{path...}"]}, named_by="unsent"),
        Extension("replication/dr/unsent", unmatched=_NEW_FEATURE),
        Extension("replication/performance/secondary/promote-drill", _PROMOTION),
        Extension("replication/performance/secondary/cancel-promotion", _PROMOTION),
        Extension("replication/performance/secondary/promote-dry-run", _PROMOTION),
        Extension("replication/recipients", unmatched="policies do not apply to it"),
        Extension("rotate/keyring/config", _settings("/sys/rotate/config"), named_by="keyring"),
        Extension("rotate/keyring", {"update": ["update /sys/rotate"]}),
        Extension("rotate/root", unmatched=_KEY_SHARES),
        Extension("seal-provider", unmatched=_NEW_FEATURE),
        Extension("service-status", {"read": ["read /sys/storage/raft/autopilot/state"]}),
        Extension(
            "storage/raft/safety-copies",
            {"read": ["read /sys/storage/raft/snapshot"], "delete": ["update /sys/storage/raft/snapshot"]},
        ),
        Extension("why-denied", {"update": [_READ_POLICIES]}),
    ),
}
"""By mount type, as `Endpoint` names it. The first entry that matches a route applies."""


@lru_cache(maxsize=4096)
def extension_of(endpoint: Endpoint) -> Extension | None:
    """Return the entry for a route that Vault lacks, or None."""
    below = f"{endpoint.pattern}/"
    return next((one for one in EXTENSIONS.get(endpoint.mount, ()) if below.startswith(f"{one.pattern}/")), None)
