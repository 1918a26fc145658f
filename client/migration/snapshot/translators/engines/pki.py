"""Translates the PKI engine: keys, issuers, settings, certificates and revocations.

CRLs and their counters are not imported. Holdfast builds CRLs on demand and numbers them from the time, which gives
numbers above 2^62, while Vault counts from 1.
"""

import base64
import hashlib
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields, to_seconds
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines import pki_acme
from holdfast.client.migration.snapshot.translators.engines.objects import translate_config, translate_roles
from holdfast.client.migration.snapshot.translators.engines.pki_roles import convert_role

_KEY, _ISSUER, _CONFIG, _REVOCATION = "pki key", "pki issuer", "pki configuration", "pki revocation"

_ISSUING, _CRL_SIGNING, _OCSP_SIGNING = 2, 4, 8
_USAGES = {_ISSUING: "issuing-certificates", _CRL_SIGNING: "crl-signing", _OCSP_SIGNING: "ocsp-signing"}
_NOT_AFTER_BEHAVIORS = ("err", "truncate", "permit", "always_enforce_err")
_SIGNATURE_ALGORITHMS = {
    **{number: f"SHA{bits}WithRSA" for number, bits in enumerate((256, 384, 512), 4)},
    **{number: f"ECDSAWithSHA{bits}" for number, bits in enumerate((256, 384, 512), 10)},
    **{number: f"SHA{bits}WithRSAPSS" for number, bits in enumerate((256, 384, 512), 13)},
    16: "Ed25519",
}
"""The names of Go's x509.SignatureAlgorithm values. For an obsolete algorithm, the key's default is used."""

_MANAGED_KEY = (
    "the key is a managed key, so its issuers cannot sign: if it is in the nodes' PKCS#11 token, register and grant"
    " it, and then write managed_key_name to keys/generate/kms"
)


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a PKI mount."""
    scope.records.ignore("ca", "crl", "crls/", "unified-crls/", "delta-wal/", "config/auto-tidy-last-run")
    yield from _translate_keys_and_issuers(scope)
    yield from _translate_legacy_ca(scope)
    yield from translate_config(scope, _CONFIG, "urls", "config/urls")
    yield from translate_config(scope, _CONFIG, "config/cluster", "config/cluster")
    yield from translate_config(scope, _CONFIG, "config/auto-tidy", "config/auto-tidy", _convert_auto_tidy)
    yield from translate_roles(scope, "pki role", "role", "roles", convert_role)
    yield from scope.batches("pki certificate", "import/certificates", "certificates", _read_certificates(scope))
    yield from _translate_revocations(scope)
    yield from _translate_crl_config(scope)
    yield from pki_acme.translate(scope)


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:  # noqa: ARG001
    """Return the serial number of a lease's certificate."""
    return {"serial_number": secret["serial_number"]}


# --- keys and issuers


def _translate_keys_and_issuers(scope: Scope) -> Iterator[Step]:
    for key_id in scope.records.names("config/key/"):
        with scope.translating(_KEY, key_id):
            key = Fields(scope.records.json(f"config/key/{key_id}")).ignore("id")
            if key.take("private_key_type") == "ManagedPrivateKey":
                scope.leave_out(_KEY, key_id, _MANAGED_KEY)
                continue
            yield scope.step(_KEY, key_id, f"import/keys/{key_id}", key.copy("private_key", key_name="name").finish())
    for issuer_id in scope.records.names("config/issuer/"):
        with scope.translating(_ISSUER, issuer_id):
            issuer = _convert_issuer(scope, scope.fields(f"config/issuer/{issuer_id}", "issuer/*"))
            yield scope.step(_ISSUER, issuer_id, f"import/issuers/{issuer_id}", issuer)
    yield from translate_config(scope, _CONFIG, "config/issuers", "config/issuers")
    with scope.translating(_CONFIG, "config/keys"):
        if default := (scope.records.optional_json("config/keys") or {}).get("default"):
            yield scope.step(_CONFIG, "config/keys", "config/keys", {"default": default})


def _convert_issuer(scope: Scope, issuer: Fields) -> dict[str, Any]:
    issuer.copy("certificate", "ca_chain", issuer_name="name")
    issuer.convert(_NOT_AFTER_BEHAVIORS.__getitem__, leaf_not_after_behavior="not_after_behavior")
    issuer.convert(_SIGNATURE_ALGORITHMS.get, "revocation_signature_algorithm")
    usage = issuer.take("usage", 0)
    if not issuer.take("version") and usage & _CRL_SIGNING:  # Vault 1.11 had no separate usage for OCSP
        usage |= _OCSP_SIGNING
    urls = scope.fields(issuer.take("aia_uris", {}), "issuer/*").copy(enable_aia_url_templating="enable_templating")
    revocation_time = _format_revocation_time(issuer.take("revocation_time", 0)) if issuer.take("revoked") else None
    issuer.ignore("id", "key_id", "serial_number", "last_modified", "revocation_time", "revocation_time_utc")
    usages = [name for bit, name in _USAGES.items() if usage & bit]
    return {**issuer.finish(), **urls.finish(), "usage": usages, "revocation_time": revocation_time}


def _translate_legacy_ca(scope: Scope) -> Iterator[Step]:
    """Import the single CA of Vault before 1.11, unless a later version has converted it to an issuer."""
    with scope.translating(_ISSUER, "config/ca"):
        migration = scope.records.optional_json("config/legacyMigrationBundleLog") or {}
        bundle = scope.records.optional_json("config/ca_bundle")
        if bundle is None:
            return
        certificates = [bundle.get("certificate") or "", *(bundle.get("ca_chain") or ())]
        if migration.get("hash") != hashlib.sha256("".join(certificates).encode()).hexdigest():
            blocks = [bundle.get("private_key"), *certificates, bundle.get("issuing_ca")]
            yield scope.step(_ISSUER, "config/ca", "config/ca", {"pem_bundle": "\n".join(filter(None, blocks))})


# --- settings


def _convert_auto_tidy(config: Fields) -> dict[str, Any]:
    config.seconds("safety_buffer").convert("{}ns".format, "pause_duration")
    config.ignore("tidy_invalid_certs", "page_size")  # OpenBao's
    revoked_s = to_seconds(config.take("revoked_safety_buffer", 0))  # OpenBao's separate buffer for CRL entries
    config.parameters["safety_buffer"] = max(config.parameters.get("safety_buffer", 0), revoked_s)
    config.convert(to_seconds, "interval_duration")
    return {name: value for name, value in config.finish().items() if value or name == "interval_duration"}


def _translate_crl_config(scope: Scope) -> Iterator[Step]:
    """Write config/crl even if Vault has the defaults, because that dates the next CRL after Vault's last one."""
    with scope.translating(_CONFIG, "config/crl"):
        config = scope.fields(scope.records.optional_json("config/crl") or {}, "config/crl")
        if config.take("version"):  # in an older record, an empty duration means the default
            config.copy("auto_rebuild_grace_period", "delta_rebuild_interval", "ocsp_expiry")
        written = dict(config.parameters)
        parameters = config.ignore("allow_expired_cert_revocation").finish()
        data = {name: value for name, value in parameters.items() if value}
        yield scope.step(_CONFIG, "config/crl", "config/crl", data | written)


# --- certificates and revocations


def _read_certificates(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    for serial in scope.records.names("certs/"):
        with scope.translating("pki certificate", serial):
            yield serial, {"certificate": base64.b64encode(scope.records.read(f"certs/{serial}")).decode()}


def _read_revocations(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the revoked certificates and issuers. Vault does not always store a revoked issuer under revoked/."""
    for serial in scope.records.names("revoked/"):
        with scope.translating(_REVOCATION, serial, restriction=True):
            entry = scope.records.json(f"revoked/{serial}")
            revoked = _format_revocation_time(entry["revocation_time"])
            yield serial, {"certificate": entry["certificate_bytes"], "revocation_time": revoked}
    for issuer_id in scope.records.names("config/issuer/"):
        with scope.translating(_REVOCATION, issuer_id, restriction=True):
            issuer = scope.records.json(f"config/issuer/{issuer_id}")
            if issuer.get("revoked"):
                der = "".join(line for line in issuer["certificate"].splitlines() if not line.startswith("-----"))
                revoked = _format_revocation_time(issuer["revocation_time"])
                yield issuer_id, {"certificate": der, "revocation_time": revoked}


def _format_revocation_time(unix_s: int) -> str:
    """Format the time of a revocation. It is never 0, which the cluster stores as "not revoked"."""
    return datetime.fromtimestamp(max(1, unix_s), UTC).isoformat()


def _translate_revocations(scope: Scope) -> Iterator[Step]:
    """Import the revocations. If one fails, disable CRLs and OCSP, which would report its certificate as valid."""
    revocations = _read_revocations(scope)
    yield from scope.batches(
        _REVOCATION, "import/certificates", "certificates", revocations, concurrent=False, restriction=True
    )
    issuer_ids = list(scope.records.names("config/issuer/"))
    if not any(scope.has_failed(_REVOCATION, name) for name in (*scope.records.names("revoked/"), *issuer_ids)):
        return
    for issuer_id in issuer_ids or ["default"]:
        if scope.has_failed(_ISSUER, issuer_id):
            continue
        stored = scope.records.optional_json(f"config/issuer/{issuer_id}") or {"usage": _ISSUING}
        usage = ["read-only", *([_USAGES[_ISSUING]] if stored.get("usage", 0) & _ISSUING else [])]
        yield scope.step(_ISSUER, issuer_id, f"issuer/{issuer_id}", {"usage": usage}, counted=False, restriction=True)
        scope.withhold(
            _ISSUER,
            issuer_id,
            "a revocation was not imported, so this issuer serves no CRL or OCSP response: revoke that certificate"
            " again, then add crl-signing and ocsp-signing to the issuer's usage",
        )
