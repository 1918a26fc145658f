"""The PKI engine and its Vault-compatible paths. Reading CA certificates, CRLs and certificates needs no token."""

import re
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec

from holdfast.common import insecure
from holdfast.core.plugin import (
    Boolean,
    FeatureLevel,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.effects import with_effects
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.helpers.crypto.hsm import LEFTOVER, Hsm, NoHsm, destroy_leftover
from holdfast.core.plugin.helpers.crypto.signing_context import with_hsm
from holdfast.core.plugin.helpers.unmatchable import unmatchable
from holdfast.core.plugin.internal.contract import Handler
from holdfast.core.plugin.internal.hooks import PeriodicStep
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext
from holdfast.core.plugin.names import PAGING
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import EDITS_ONLY, NO_FORM, Capture, Presentation, Reference
from holdfast.engines.pki import cluster_urls, encoding, records, role, snapshot_import
from holdfast.engines.pki import config_endpoints as settings
from holdfast.engines.pki import fetch as reading
from holdfast.engines.pki import tidy as tidying
from holdfast.engines.pki.acme import challenges
from holdfast.engines.pki.acme import paths as acme
from holdfast.engines.pki.attention import CHECKS
from holdfast.engines.pki.effects import EFFECTS
from holdfast.engines.pki.issuance import issue_sign as issuing
from holdfast.engines.pki.issuance.issue_sign import ROLES
from holdfast.engines.pki.issuance.name_validation import check_other_sans, check_patterns
from holdfast.engines.pki.issuance.purposes import (
    check_key_usage,
    check_purposes,
    diagnose_purposes,
    warn_of_purposes,
    without_blank_purposes,
)
from holdfast.engines.pki.issuers import ca_generation as authorities
from holdfast.engines.pki.issuers import issuer_endpoints, reconciliation
from holdfast.engines.pki.issuers.ca_certificates import parse_ca
from holdfast.engines.pki.layout import LAYOUT
from holdfast.engines.pki.managed import renewal, upkeep
from holdfast.engines.pki.managed.contacts_and_issuers import ISSUERS
from holdfast.engines.pki.managed.paths import managed_paths
from holdfast.engines.pki.managed.store import FOLDER, MANAGED_CERTIFICATES
from holdfast.engines.pki.merging import MERGE_RULES
from holdfast.engines.pki.presentation import PRESENTATION
from holdfast.engines.pki.references import ISSUER_REFERENCE, KEY_REFERENCE
from holdfast.engines.pki.revocation import crl_copies, crl_signing, crls, ocsp
from holdfast.engines.pki.revocation import revocation_endpoints as revoking
from holdfast.proto.errors import InvalidArgument

_DEFAULT = Text("The id or name of the new default issuer.", refers_to=ISSUER_REFERENCE)
_ISSUES = Presentation(primary=True, confirm=False)
_CAPTURES = {
    "issuer": Capture('An issuer\'s id or name, or "default".', ISSUER_REFERENCE),
    "key": Capture("A key's id or name.", KEY_REFERENCE),
    "kind": Capture(
        "internal (generate a key), exported (generate a key and return it once), existing (use key_ref) or kms (use a"
        " managed key in the HSM).",
        choices=("internal", "exported", "existing", "kms"),
    ),
    "role": Capture("The name of the role.", Reference("role", "roles")),
    "serial": "The certificate's serial number.",
    "request": "The OCSP request in base64 or base64url.",
}


class PkiEngine:
    """The PKI engine. Its persistent state is in the storage view or in the nodes' HSM."""

    type = "pki"
    layout = LAYOUT
    merge_rules = MERGE_RULES
    help = "X.509 certificates: CAs, roles and revocation, compatible with Vault's PKI engine."
    presentation = PRESENTATION
    sole_routes = (
        "acme/mgmt/account/keyid",
        "acme/mgmt/account/keyid/{account}",
        "acme/new-eab",
        "certs/revoked",
        "config/acme",
        "config/auto-tidy",
        "config/cluster",
        "config/crl",
        "config/issuers",
        "config/keys",
        "config/recovery",
        "config/urls",
        "crl/rotate",
        "crl/rotate-delta",
        "eab",
        "eab/{binding}",
        "intermediate/set-signed",
        "issuer/{issuer}",
        "issuer/{issuer}/acme/new-eab",
        "issuer/{issuer}/roles/{role}/acme/new-eab",
        "key/{key}",
        "keys",
        "keys/generate/{kind}",
        "keys/import",
        "managed/backup/{name}",
        "managed/certificates",
        "managed/certificates/{name}",
        "managed/certificates/{name}/{version}",
        "managed/contacts",
        "managed/deleted/{name}",
        "managed/issuers",
        "managed/issuers/{name}",
        "managed/jose/{operation}/{name}",
        "managed/keys/{name}",
        "managed/keys/{name}/{version}",
        "managed/merge/{name}",
        "managed/pending/{name}",
        "managed/policies/{name}",
        "managed/private/{name}/{version}",
        "managed/recover/{name}",
        "managed/restore",
        "roles",
        "roles/{role}",
        "roles/{role}/acme/new-eab",
        "tidy",
        "tidy-cancel",
        "tidy-status",
    )
    attention = CHECKS
    external_state = ExternalState(lease_records=lambda private: (f"certs/{private['serial']}",))
    period_s = 30.0
    work_folders = ("",)
    revokes_in_view = True
    deferrable_folder = "certs"
    imported_lease_fields: Mapping[str, Field] = {
        "serial_number": Text("The certificate's serial number.", required=True)
    }

    def __init__(self, hsm: Hsm | None = None) -> None:
        self._hsm = hsm or NoHsm()
        self._planned: dict[str, bytes] = {}
        """The HSM key ids that this node has reserved for certificate renewals in progress."""

    def paths(self) -> Sequence[PathSpec]:
        paths = (
            *_UNIFIED,
            *_PUBLIC,
            *_CERTIFICATES,
            *managed_paths(self._hsm),
            *_AUTHORITIES,
            *_SETTINGS,
            *acme.paths(),
            *snapshot_import.PATHS,
        )
        return with_effects(with_hsm(paths, self._hsm), EFFECTS)

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Revoke the certificate of a lease that has expired or was revoked."""
        await revoking.revoke_leased_certificate(context, view)

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:  # noqa: ARG002
        """Return the private data of an imported certificate's lease."""
        serial = encoding.read_serial(lease.data["serial_number"])
        if serial is None:
            raise InvalidArgument("serial_number must be hexadecimal", field="serial_number")
        return {"serial": encoding.serial_key(serial)}

    @property
    def inventory(self) -> Inventory:
        """The roles, and the managed certificates for their HSM keys."""
        return Inventory(StoredObjects("roles/", role.Role), MANAGED_CERTIFICATES)

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:
        """Report revocations whose CA is unknown, and roles with a pattern that never matches or an ignored usage."""
        async for finding in reconciliation.diagnose(view, ctx.now):
            yield finding
        async for name, stored in stored_records(view, "roles", role.Role):
            for finding in risk_findings(f"roles/{name}", unmatchable(check_patterns, stored)):
                yield finding
            for finding in diagnose_purposes(f"roles/{name}", stored):
                yield finding

    def name_folders(self, pattern: str) -> Sequence[str]:
        """Return the storage folder of a managed certificate or issuer name, for case-insensitive lookups."""
        if pattern.startswith("managed/issuers/"):
            return (ISSUERS,)
        return (FOLDER,) if pattern.startswith("managed/") else ()

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Run one step of background work: ACME validation, renewal, reconciliation, tidying, or work in the HSM."""
        steps: dict[str, PeriodicStep] = {
            "acme": challenges.run_acme_step,
            "managed/certificates": partial(renewal.run_renewal_step, self._hsm, self._planned),
            "managed": upkeep.run_upkeep_step,
            "crl": reconciliation.run_step,
            "tidy": tidying.run_tidy_step,
            LEFTOVER: partial(destroy_leftover, self._hsm),
            "crl-copies": partial(crl_copies.run_step, self._hsm),
        }
        for path, step in steps.items():
            if await context.attempt(path, step, context, view):
                return True
        return False


def _path(
    pattern: str,
    help_: str,
    *,
    public: bool = False,
    sudo: bool = False,
    null_clears: bool = False,
    **operations: OperationSpec,
) -> PathSpec:
    return PathSpec(
        pattern,
        {Operation(name): spec for name, spec in operations.items()},
        help_,
        captures={name: text for name, text in _CAPTURES.items() if f"{{{name}" in pattern},
        unauthenticated=public,
        sudo=sudo,
        null_clears=null_clears,
    )


def _public(pattern: str, handler: Handler, help_: str) -> PathSpec:
    return _path(pattern, help_, public=True, read=OperationSpec(handler, help_))


def _default_issuer(pattern: str, handler: Handler, help_: str) -> PathSpec:
    return _public(pattern, reading.empty_without_issuer(handler), help_)


def _update(handler: Handler, help_: str, fields: Mapping[str, Field] | None = None) -> OperationSpec:
    return OperationSpec(handler, help_, fields or {})


def _signing(handler: Handler, help_: str, fields: Mapping[str, Field]) -> OperationSpec:
    return OperationSpec(handler, help_, fields, serialize=False)


def _stateless_signing(handler: Handler, help_: str, fields: Mapping[str, Field]) -> OperationSpec:
    """Define a signing operation that stores nothing, so that any node can serve it."""
    return OperationSpec(handler, help_, fields, serialize=False, reads=True)


async def _write_role(ctx: HandlerContext, view: StorageView) -> Response:
    """Create or replace a role."""
    return await _save_role(ctx, view, ctx.data, await ROLES.find(ctx, view))


async def _patch_role(ctx: HandlerContext, view: StorageView) -> Response:
    """Update only the role parameters that the request contains."""
    current = await ROLES.existing(ctx, view)
    return await _save_role(ctx, view, role.patched_role(current, ctx.data), current)


async def _save_role(
    ctx: HandlerContext, view: StorageView, data: Mapping[str, Any], current: role.Role | None
) -> Response:
    new_role = role.role_from_request(data, current)
    if ctx.vault_api:
        new_role = role.with_vault_defaults(new_role, await _issuer_key_type(view, new_role.issuer_ref))
    if data["serial_number_source"] == "" and new_role.serial_number_source != role.JSON_ONLY:
        new_role = msgspec.structs.replace(new_role, serial_number_source="")  # Vault's other spelling of json-csr
    if new_role.allows_loopback_ips and await view.feature_level() < FeatureLevel.V0_10:
        new_role = msgspec.structs.replace(new_role, allows_loopback_ips=False)
    check_other_sans(new_role)
    check_key_usage(new_role)
    check_purposes(new_role)
    new_role = without_blank_purposes(new_role)
    warnings = insecure.accept(unmatchable(check_patterns, new_role))
    warnings += warn_of_purposes(new_role)
    ROLES.save(ctx, view, new_role)
    warning = "generate_lease was set to false, because a certificate that is not stored cannot have a lease"
    overridden = data["generate_lease"] and not new_role.generate_lease
    return Response(data=role.role_to_response(new_role), warnings=(*warnings, warning) if overridden else warnings)


async def _issuer_key_type(view: StorageView, reference: str) -> str:
    """Return the key type of an issuer, or "" if it does not exist."""
    try:
        return parse_ca((await records.resolve_issuer(view, reference))[1].certificate).key_type
    except InvalidArgument:
        return ""


_PUBLIC = (
    _default_issuer("ca", reading.issuer_der, "The default issuer's certificate, in DER."),
    _default_issuer("ca/pem", reading.issuer_pem, "The default issuer's certificate, in PEM."),
    _default_issuer("ca_chain", reading.chain, "The default issuer's CA chain."),
    _default_issuer("crl", reading.crl_der, "The default issuer's CRL, in DER."),
    _default_issuer("crl/pem", reading.crl_pem, "The default issuer's CRL, in PEM."),
    _default_issuer(
        "crl/delta",
        reading.delta_der,
        "The default issuer's delta CRL, in DER: revocations since the last complete CRL.",
    ),
    _default_issuer("crl/delta/pem", reading.delta_pem, "The default issuer's delta CRL, in PEM."),
    _public("cert/ca", reading.ca_as_certificate, "The default issuer's certificate, in JSON."),
    _public("cert/ca_chain", reading.chain_as_certificate, "The default issuer's CA chain, in JSON."),
    _public("cert/crl", reading.crl_as_certificate, "The default issuer's CRL, in JSON."),
    _public("cert/delta-crl", reading.delta_as_certificate, "The default issuer's delta CRL, in JSON."),
    _public("cert/{serial}", reading.certificate, "A certificate by serial number."),
    _public("cert/{serial}/raw", reading.certificate_der, "A certificate, in DER."),
    _public("cert/{serial}/raw/pem", reading.certificate_pem, "A certificate, in PEM."),
    _path(
        "issuer/{issuer}/json",
        "An issuer's certificate and chain.",
        public=True,
        read=OperationSpec(
            reading.issuer_json,
            "An issuer's certificate and chain.",
            {"details": Boolean("Add the revocation time, and the names and validity of the chain's certificates.")},
        ),
    ),
    _public("issuer/{issuer}/der", reading.issuer_der, "An issuer's certificate, in DER."),
    _public("issuer/{issuer}/pem", reading.issuer_pem, "An issuer's certificate, in PEM."),
    _public("issuer/{issuer}/crl", reading.crl_json, "An issuer's CRL, in JSON."),
    _public("issuer/{issuer}/crl/der", reading.crl_der, "An issuer's CRL, in DER."),
    _public("issuer/{issuer}/crl/pem", reading.crl_pem, "An issuer's CRL, in PEM."),
    _public(
        "issuer/{issuer}/crl/delta",
        reading.delta_json_or_der,
        "The issuer's delta CRL: revocations since the last complete CRL. In JSON through Vault's API, else DER.",
    ),
    _public("issuer/{issuer}/crl/delta/der", reading.delta_der, "An issuer's delta CRL, in DER."),
    _public("issuer/{issuer}/crl/delta/pem", reading.delta_pem, "An issuer's delta CRL, in PEM."),
    _path(
        "issuers",
        "The mount's issuers (CA certificates).",
        public=True,
        list=OperationSpec(issuer_endpoints.list_issuers, "List the issuers."),
    ),
    _public(
        "ocsp/{request...}",
        ocsp.handle_request,
        "The OCSP responder (RFC 6960): the revocation status of a certificate.",
    ),
    _path(
        "ocsp",
        "The OCSP responder (RFC 6960): the revocation status of a certificate.",
        public=True,
        update=OperationSpec(
            ocsp.handle_request,
            "Query the revocation status of a certificate.",
            ocsp.REQUEST,
            presentation=NO_FORM,
            serialize=False,
            reads=True,
        ),
    ),
)

_UNIFIED = tuple(
    replace(path, pattern=pattern, help=f"The same as {path.pattern}, which covers all clusters.")
    for path in _PUBLIC
    if (pattern := re.sub("delta-crl|crl|ocsp", r"unified-\g<0>", path.pattern)) != path.pattern
)
"""Vault Enterprise's paths for the revocations of all clusters. They must precede cert/{serial}."""

_ISSUE = OperationSpec(
    issuing.issue,
    "Generate a private key and issue a certificate for it.",
    issuing.ISSUE,
    serialize=False,
    presentation=_ISSUES,
)
_SIGN = OperationSpec(issuing.sign_csr, "Sign a CSR.", issuing.SIGN, serialize=False, presentation=_ISSUES)
_VERBATIM = _signing(issuing.sign_verbatim, "Sign a CSR verbatim, without checking its names.", issuing.SIGN_VERBATIM)

_CERTIFICATES = (
    _path("issue/{role}", "Issues certificates with new private keys, as a role allows.", update=_ISSUE),
    _path("issuer/{issuer}/issue/{role}", "Issues certificates with a specific issuer.", update=_ISSUE),
    _path("sign/{role}", "Signs CSRs, as a role allows.", update=_SIGN),
    _path("issuer/{issuer}/sign/{role}", "Signs CSRs with a specific issuer.", update=_SIGN),
    _path("sign-verbatim", "Signs CSRs verbatim.", update=_VERBATIM),
    _path("sign-verbatim/{role}", "Signs CSRs verbatim, with the TTL of a role.", update=_VERBATIM),
    _path("issuer/{issuer}/sign-verbatim", "Signs CSRs verbatim with a specific issuer.", update=_VERBATIM),
    _path(
        "issuer/{issuer}/sign-verbatim/{role}",
        "Signs CSRs verbatim with a specific issuer and the TTL of a role.",
        update=_VERBATIM,
    ),
    _path(
        "revoke",
        "Revokes certificates.",
        update=OperationSpec(revoking.revoke, "Revoke a certificate.", revoking.REVOKE, serialize=revoking.select_lock),
    ),
    _path(
        "revoke-with-key",
        "Revokes a certificate for a caller who has its private key.",
        update=_signing(
            revoking.revoke_with_key,
            "Revoke a certificate, using its private key as proof of possession.",
            revoking.REVOKE_WITH_KEY,
        ),
    ),
    _path(
        "certs",
        "The stored certificates.",
        list=OperationSpec(reading.certificates, "List the serial numbers of the stored certificates.", PAGING),
    ),
    _path(
        "certs/detailed",
        "The stored certificates, with a summary of each.",
        list=OperationSpec(
            reading.detailed_certificates,
            "List the stored certificates with their names, validity and revocation times.",
            PAGING,
        ),
    ),
    _path(
        "certs/revoked",
        "The revoked certificates.",
        list=OperationSpec(revoking.list_revoked, "List the serial numbers of the revoked certificates."),
    ),
    *ROLES.record_paths(
        _update(_write_role, "Create or replace a role.", role.ROLE_FIELDS),
        "A role: the rules for issuing certificates.",
        patch=_update(_patch_role, "Update part of a role.", role.PATCH_FIELDS),
    ),
)

_ROOT = OperationSpec(
    authorities.generate_root, "Generate a self-signed root CA.", authorities.ROOT, serialize=authorities.select_lock
)
_GENERATE_CSR = OperationSpec(
    authorities.generate_csr,
    "Generate a key and a CSR for an intermediate CA.",
    authorities.REQUEST,
    serialize=authorities.select_lock,
)
_INTERMEDIATE = _signing(authorities.sign_intermediate, "Sign the CSR of an intermediate CA.", authorities.INTERMEDIATE)
_SELF_ISSUED = _stateless_signing(
    authorities.sign_self_issued, "Cross-sign a self-issued CA certificate.", authorities.SELF_ISSUED
)
_IMPORT_BUNDLE = _update(issuer_endpoints.import_bundle, "Import CA certificates and keys.", issuer_endpoints.BUNDLE)
_SET_SIGNED = _update(
    issuer_endpoints.import_bundle, "Import the signed certificate of an intermediate CA.", issuer_endpoints.SIGNED
)

_AUTHORITIES = (
    _path("root/generate/{kind}", "Generates root CAs.", update=_ROOT),
    _path(
        "root/rotate/{kind}",
        "Generates an additional root CA, for rotation.",
        update=replace(_ROOT, handler=authorities.rotate_root),
    ),
    _path("issuers/generate/root/{kind}", "Generates root CAs.", update=_ROOT),
    _path(
        "root",
        "All issuers and keys of the mount.",
        sudo=True,
        delete=_update(issuer_endpoints.remove_all, "Delete all issuers and keys."),
    ),
    _path("intermediate/generate/{kind}", "Generates CSRs for intermediate CAs.", update=_GENERATE_CSR),
    _path("issuers/generate/intermediate/{kind}", "Generates CSRs for intermediate CAs.", update=_GENERATE_CSR),
    _path(
        "intermediate/cross-sign",
        "Generates a CSR for an existing key, for cross-signing.",
        update=_signing(authorities.cross_sign, "Generate a CSR for cross-signing.", authorities.REQUEST),
    ),
    _path("intermediate/set-signed", "Imports signed intermediate CA certificates.", update=_SET_SIGNED),
    _path("issuers/import/cert", "Imports CA certificates.", update=_IMPORT_BUNDLE),
    _path("issuers/import/bundle", "Imports CA certificates and keys.", update=_IMPORT_BUNDLE),
    _path("config/ca", "Imports CA certificates and keys.", update=_IMPORT_BUNDLE),
    _path("root/sign-intermediate", "Signs intermediate CAs.", update=_INTERMEDIATE),
    _path("issuer/{issuer}/sign-intermediate", "Signs intermediate CAs with a specific issuer.", update=_INTERMEDIATE),
    _path("root/sign-self-issued", "Cross-signs self-issued CA certificates.", sudo=True, update=_SELF_ISSUED),
    _path(
        "issuer/{issuer}/sign-self-issued",
        "Cross-signs self-issued CA certificates with a specific issuer.",
        update=_SELF_ISSUED,
    ),
    _path(
        "issuer/{issuer}/resign-crls",
        "Combines CRLs that the issuer signed, such as those of several clusters.",
        update=_stateless_signing(crl_signing.resign_crls, "Combine CRLs and sign the result.", crl_signing.RESIGN),
    ),
    _path(
        "issuer/{issuer}/sign-revocation-list",
        "Signs CRLs whose entries the caller supplies.",
        update=_stateless_signing(
            crl_signing.sign_revocation_list, "Sign a CRL with the entries in the request.", crl_signing.SIGN
        ),
    ),
    _path(
        "issuer/{issuer}/revoke",
        "Revokes an issuer.",
        update=_update(
            revoking.revoke_issuer, "Revoke the issuer, so that it issues no more certificates.", revoking.REASON
        ),
    ),
    _path(
        "issuer/{issuer}",
        "An issuer and its settings.",
        read=OperationSpec(issuer_endpoints.read, "Read the issuer."),
        update=OperationSpec(
            issuer_endpoints.update_issuer,
            "Update the issuer.",
            issuer_endpoints.UPDATE_FIELDS,
            presentation=Presentation(creates=False, vault_resets=("leaf_not_after_behavior",)),
        ),
        patch=_update(issuer_endpoints.update_issuer, "Update the issuer.", issuer_endpoints.UPDATE_FIELDS),
        delete=_update(issuer_endpoints.remove, "Delete the issuer, but not its key."),
        null_clears=True,
    ),
    _path(
        "keys",
        "The private keys of the mount's issuers.",
        list=OperationSpec(issuer_endpoints.list_keys, "List the ids and names of the issuers' private keys."),
    ),
    _path(
        "keys/generate/{kind}",
        "Generates private keys for issuers.",
        update=_update(authorities.generate_key, "Generate a private key for an issuer.", authorities.KEY),
    ),
    _path(
        "keys/import",
        "Imports private keys for issuers.",
        update=_update(issuer_endpoints.import_key, "Import a private key.", issuer_endpoints.KEY),
    ),
    _path(
        "key/{key}",
        "A key's metadata. The private key is never returned.",
        read=OperationSpec(issuer_endpoints.read_key, "Read the key's metadata."),
        update=OperationSpec(
            issuer_endpoints.rename_key,
            "Rename, enable or disable the key.",
            issuer_endpoints.KEY_SETTINGS,
            presentation=EDITS_ONLY,
        ),
        delete=_update(issuer_endpoints.remove_key, "Delete the key."),
        null_clears=True,
    ),
)

_SETTINGS = (
    _path(
        "config/issuers",
        "The default issuer.",
        read=OperationSpec(issuer_endpoints.read_defaults, "Read the default issuer's id."),
        update=_update(
            issuer_endpoints.write_defaults,
            "Set the default issuer.",
            {"default": _DEFAULT, "default_follows_latest_issuer": Boolean("Make each new issuer the default.")},
        ),
        null_clears=True,
    ),
    _path(
        "root/replace",
        "Replaces the default issuer.",
        update=_update(
            issuer_endpoints.write_defaults,
            "Set the default issuer.",
            {
                "default": Text("The id or name of the new default issuer.", default="next", null_value=NotNull()),
                "default_follows_latest_issuer": Boolean("Make each new issuer the default."),
            },
        ),
    ),
    _path(
        "config/keys",
        "The private key that is used when a request names none.",
        read=OperationSpec(issuer_endpoints.read_default_key, "Read the default key's id."),
        update=_update(
            issuer_endpoints.write_default_key,
            "Set the default key.",
            {"default": Text("The id or name of the new default key.", required=True, refers_to=KEY_REFERENCE)},
        ),
    ),
    _path(
        "config/urls",
        "The issuer, CRL and OCSP URLs that certificates contain.",
        read=OperationSpec(settings.read_urls, "Read the issuer, CRL and OCSP URLs that certificates contain."),
        update=_update(
            settings.write_urls, "Update the issuer, CRL and OCSP URLs that certificates contain.", settings.URL_FIELDS
        ),
        null_clears=True,
    ),
    _path(
        "config/crl",
        "The CRL and OCSP configuration.",
        read=OperationSpec(settings.read_crl, "Read the CRL configuration."),
        update=_update(settings.write_crl, "Update the CRL configuration.", settings.CRL),
        null_clears=True,
    ),
    _path(
        "config/cluster",
        "The mount's URLs, for ACME and URL templates.",
        read=OperationSpec(cluster_urls.read, "Read the mount's external base URLs, which ACME and URL templates use."),
        update=_update(
            cluster_urls.write,
            "Update the mount's external base URLs, which ACME and URL templates use.",
            cluster_urls.FIELDS,
        ),
        null_clears=True,
    ),
    _path(
        "crl/rotate",
        "Renews the CRLs.",
        read=OperationSpec(crls.rotate, "Give every CRL its whole lifetime, from now.", writes=True),
    ),
    _path(
        "crl/rotate-delta",
        "For compatibility with Vault: delta CRLs are always current.",
        read=OperationSpec(crls.rotate_delta, "Do nothing, because delta CRLs need no rotation."),
    ),
    _path(
        "tidy",
        "Removes expired certificates, revocations and issuers.",
        update=_update(tidying.begin, "Start a tidy operation.", tidying.TIDY_FIELDS),
    ),
    _path(
        "tidy-cancel", "Cancels a tidy operation.", update=_update(tidying.cancel, "Cancel the running tidy operation.")
    ),
    _path(
        "tidy-status", "The status of the tidy operation.", read=OperationSpec(tidying.status, "Read the tidy status.")
    ),
    _path(
        "config/auto-tidy",
        "The configuration of automatic tidying.",
        read=OperationSpec(tidying.read_auto_tidy, "Read the auto-tidy configuration."),
        update=_update(tidying.write_auto_tidy, "Update the auto-tidy configuration.", tidying.AUTO_TIDY_FIELDS),
        null_clears=True,
    ),
)
