"""Classifies the parameters of Vault 1.21 that Holdfast does not implement, on the paths that it serves.

A parameter is `Harmless` only if ignoring it can neither widen access nor change a result that a client relies on.
Every other parameter is `Rejected`. A parameter that an operation declares is implemented and is not looked up here.

`tests/integration/core/test_vault_parameters.py` compares this table with the OpenAPI document of a real Vault, and
`docs/reference/vault-parameters.md` is generated from it.

gRPC rejects an undeclared parameter. Vault's API must ignore them, because its clients send parameters of other
versions and editions.
"""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass

from holdfast.core.plugin.forms import matches


@dataclass(frozen=True)
class Classification:
    """Parameters that are unimplemented for the same reason.

    names: separated by spaces.
    reason: a lowercase clause for the documentation and for errors.
    paths: globs that limit the entry to some of the mount's path patterns, separated by spaces.
    """

    names: str
    reason: str
    _: KW_ONLY
    paths: str = "*"

    def covers(self, name: str, pattern: str) -> bool:
        """Return whether the entry classifies a parameter of the path with this pattern."""
        return name in self.names.split() and any(matches(glob, pattern) for glob in self.paths.split())


@dataclass(frozen=True)
class Harmless(Classification):
    """Parameters that are ignored with a warning."""


@dataclass(frozen=True)
class Rejected(Classification):
    """Parameters that fail the request, unless their value is empty.

    accepts: other values that request nothing, such as Vault's default, which Terraform and hvac send.
    """

    _: KW_ONLY
    accepts: tuple[object, ...] = ()


_SNAPSHOT_READ = Rejected("read_snapshot_id", "snapshots cannot be loaded for reading")
_SNAPSHOT_RECOVERY = Rejected("recover_snapshot_id", "single objects cannot be recovered from a snapshot")
_ROOT_ROTATION = Rejected(
    "rotation_period rotation_schedule rotation_window", "root credentials are not rotated on a schedule"
)
_WORKLOAD_IDENTITY = Rejected("identity_token_audience", "workload identity federation is not available")

CLASSIFICATION: Mapping[str, Sequence[Classification]] = {
    "sys": (
        Harmless("stored_shares", "auto-unseal providers do not store key shares"),
        Rejected("migrate", "add or remove an auto-unseal provider instead of migrating the seal"),
        Harmless("plugin_name", "type selects the plug-in"),
        Rejected("namespace", "send the namespace in the X-Vault-Namespace header", paths="capabilities-self"),
        Rejected("secondary_rate", "requests cannot be grouped by entity"),
        Harmless(
            "default_report_months enabled retention_months", "it applies only to writes", paths="internal/counters/*"
        ),
        Harmless("context generic_mount_paths", "it affects only names in the document", paths="internal/specs/*"),
    ),
    "cubbyhole": (_SNAPSHOT_READ,),
    "auth/token": (
        Rejected("token", "send the token in the body of a POST request", paths="lookup"),
        Harmless("token", "the path applies to the calling token", paths="lookup-self renew-self"),
    ),
    "auth/approle": (),
    "auth/aws": (_ROOT_ROTATION, _WORKLOAD_IDENTITY),
    "auth/azure": (_ROOT_ROTATION, _WORKLOAD_IDENTITY),
    "auth/cert": (),
    "auth/gcp": (_ROOT_ROTATION, _WORKLOAD_IDENTITY),
    "auth/github": (),
    "auth/jwt": (),
    "auth/kerberos": (),
    "auth/kubernetes": (),
    "auth/ldap": (_ROOT_ROTATION,),
    "auth/oidc": (),
    "auth/radius": (),
    "auth/userpass": (),
    "aws": (_ROOT_ROTATION, _WORKLOAD_IDENTITY),
    "database": (
        _ROOT_ROTATION,
        _SNAPSHOT_READ,
        _SNAPSHOT_RECOVERY,
        Rejected("self_managed_password", "static roles are rotated with the connection's account"),
    ),
    "gcp": (_ROOT_ROTATION, _WORKLOAD_IDENTITY),
    "kv": (
        _SNAPSHOT_READ,
        Harmless("exclude_deleted", "it applies only to lists"),
        Harmless("version", "it applies only to reads", paths="data/*"),
    ),
    "ldap": (_ROOT_ROTATION, Harmless("dn username", "the role determines the account", paths="rotate-role/*")),
    "pki": (
        Rejected("cert_metadata", "certificates are stored without metadata"),
        Harmless("cross_cluster_revocation unified_crl unified_crl_on_existing_paths", "every CRL covers all clusters"),
        Harmless("alt_names ip_sans other_sans uri_sans", "the CSR determines the names", paths="*sign-verbatim*"),
        Harmless("common_name exclude_cn_from_sans", "the CSR determines the names", paths="*sign-verbatim*"),
        Harmless("serial_number user_ids", "the CSR determines the subject", paths="*sign-verbatim*"),
        Harmless("exported", "an existing key is never exported", paths="intermediate/cross-sign"),
        Harmless("backend", "the request path determines the mount"),
    ),
    "ssh": (_SNAPSHOT_READ, _SNAPSHOT_RECOVERY),
    "transit": (
        Rejected("managed_key_id managed_key_name", "transit has no managed keys: write hsm=true to versions/NAME"),
        Harmless("iv", "it applies only to CBC keys, which are not available"),
        Rejected("signature_context", "Ed25519ph and Ed25519ctx are not available"),
        Rejected("cmac mac_length", "CMAC is not available"),
        Harmless("hybrid_key_type_ec hybrid_key_type_pqc", "it applies only to hybrid keys, which are not available"),
    ),
}
"""For each mount type, the unimplemented Vault parameters and whether they are ignored or rejected.

An auth method's type has the prefix "auth/".
"""


_STRICT_IP = Rejected("token_strictly_bind_ip", "use token_bound_cidrs")

OPENBAO_RESTRICTIONS: Mapping[str, Sequence[Rejected]] = {
    **{mount: (_STRICT_IP,) for mount in CLASSIFICATION if mount.startswith("auth/")},
    **dict.fromkeys(
        ("auth/jwt", "auth/oidc"),
        (_STRICT_IP, Rejected("override_allowed_server_names", "the provider's certificate must name its URL's host")),
    ),
    "sys": (
        Rejected("expiration ttl", "policies do not expire", paths="policy/* policies/acl/*"),
        Rejected("cas cas_required", "policies have no versions", paths="policy/* policies/acl/*"),
    ),
    "kv": (Rejected("metadata_cas metadata_cas_required", "metadata has no versions", paths="config metadata/*"),),
    "pki": (
        Rejected("allowed_ip_sans_cidr", "set allow_ip_sans=false, or permitted_ip_ranges on the issuer"),
        Rejected("not_before_bound not_after_bound", "max_ttl limits the validity period", accepts=("permit",)),
        Rejected("not_before", "use not_before_duration"),
    ),
    "ssh": (Rejected("issuer_ref", "the role selects the issuer", accepts=("default",)),),
    "transit": (Rejected("associated_data", "a data key is encrypted without it", paths="datakey/*"),),
}
"""The parameters that OpenBao 2.6 has in addition to Vault's, and that restrict something."""

SENT_BY_CLIENTS: Mapping[str, Sequence[str]] = {
    "auth/aws": ("saftey_buffer",),  # hvac
    "sys": ("enabled",),  # Terraform's attribute for the CORS parameter `enable`
}
"""Parameters that resemble real ones, but that a client sends without its user having typed them."""


def rejected_names(mount: str, pattern: str) -> tuple[str, ...]:
    """Return the unimplemented parameters that a path rejects. The arguments are those of `classify`."""
    entries = (*CLASSIFICATION.get(mount, ()), *OPENBAO_RESTRICTIONS.get(mount, ()))
    rejected = (entry for entry in entries if isinstance(entry, Rejected))
    return tuple(name for entry in rejected for name in entry.names.split() if entry.covers(name, pattern))


def classify(mount: str, pattern: str, name: str) -> Classification | None:
    """Return the entry for an undeclared parameter, or None if it is neither Vault's nor a restriction of OpenBao's.

    mount: a key of CLASSIFICATION. pattern: the path's pattern, relative to the mount.
    """
    entries = (*CLASSIFICATION.get(mount, ()), *OPENBAO_RESTRICTIONS.get(mount, ()))
    return next((entry for entry in entries if entry.covers(name, pattern)), None)
