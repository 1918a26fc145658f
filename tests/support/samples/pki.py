"""Conformance samples for the PKI engine, and a CSR."""

from collections.abc import Sequence

from support.node.memoized_compute import asked_by_an_operator

from holdfast.core.plugin import PathSpec
from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.engines.pki import PkiEngine, keys
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import x509_builder as certificates
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound


def request(common_name: str, *dns: str, kind: str = "ec", bits: int = 256) -> str:
    """A certificate signing request, in PEM."""
    subject, names = certificates.Subject(common_name=common_name), certificates.SubjectAltNames(dns=dns)
    plan = certificates.CertificateTemplate(public=b"", subject=subject, names=names)
    csr = certificates.build_csr(plan, certificates.SigningCa(), keys.generate(kind, bits))
    return forms.pem(csr, "CERTIFICATE REQUEST")


def authority(common_name: str) -> tuple[str, str]:
    """A CA certificate and its key, in PEM."""
    private = keys.new_key("ec", 256)
    plan = certificates.CertificateTemplate(
        public=keys.public_of(private),
        subject=certificates.Subject(common_name=common_name),
        serial=17,
        not_before=1_700_000_000,
        not_after=2_100_000_000,
        authority=True,
    )
    made = certificates.sign(plan, certificates.SigningCa(), keys.load(private))
    return forms.pem(made), keys.export_private_key(private, pem=True, pkcs8=True).decode()


SHA1_CSR = """-----BEGIN CERTIFICATE REQUEST-----
MIHRMHsCAQAwGTEXMBUGA1UEAwwOYi5leGFtcGxlLnRlc3QwWTATBgcqhkjOPQIB
BggqhkjOPQMBBwNCAARvdw7f8SPZK0oVPPr1es4JDCDIugQutB93VOufyiAziYR/
0QyMM3JypLpCt0Q69Vr0SAOMJ3Mh7sgcX2h8xSLDoAAwCQYHKoZIzj0EAQNHADBE
AiBWTm1+9RzcIvq8wLzlCzIlGb9qtUs305EGUTRuu1SKDQIge1RfI9oo12l/J3Z+
YfnNgd1XnjG+ZurNIz8amkA/LAE=
-----END CERTIFICATE REQUEST-----
"""
"""A CSR for b.example.test from `openssl req -sha1`. The cryptography library does not sign with SHA-1."""

_CERTIFICATE, _KEY = authority("Another")
_REQUEST = request("web.example.com")
_ID = f"1-{'0' * 32}"
_BY_ACME = ("new-account", "account/1", "key-change", "new-order", "orders", f"order/{_ID}", f"order/{_ID}/finalize",
           f"order/{_ID}/cert", f"authorization/{_ID}", f"challenge/{_ID}/http-01", "revoke-cert")  # fmt: skip
"""The samples for these paths are unsigned and are rejected. Tests with an ACME client cover them."""

_BUNDLES = ("issuers/import/cert", "issuers/import/bundle", "config/ca")
_ROOT = {"common_name": "Root", "key_type": "ec", "issuer_name": "first"}

_MANAGED = {"subject": "CN=www.example.com, O=Example", "key_type": "ec", "content_type": "application/x-pem-file"}
_SIGNED = "\n".join(authority("Brought"))

MANAGED = [
    Sample("update", "managed/certificates/own", _MANAGED | {"tags": {"a": "b"}}, answers={"status": "completed"}),
    Sample("update", "managed/certificates/own", {"issuer": "nobody"}, rejected=InvalidArgument),
    Sample("read", "managed/certificates/own/latest", answers={"version": 1, "tags": {"a": "b"}}),
    Sample("update", "managed/certificates/own/1", {"enabled": True, "tags": {}}, answers={"tags": {}}),
    Sample("list", "managed/certificates"),
    Sample("list", "managed/certificates/own"),
    Sample("read", "managed/private/own/latest"),
    Sample("read", "managed/keys/own/latest", answers={"type": "ecdsa-p256", "operations": ["sign", "verify"]}),
    Sample("list", "managed/keys/own", answers={"keys": ["1"]}),
    Sample("update", "managed/jose/sign/own", {"algorithm": "ES256", "value": "A" * 43 + "="}),
    Sample(
        "update", "managed/jose/decrypt/own", {"algorithm": "RSA-OAEP", "value": "AAAA"}, rejected=FailedPrecondition
    ),
    Sample("read", "managed/policies/own"),
    Sample("update", "managed/policies/own", {"months": 3}, answers={"months": 3}),
    Sample("update", "managed/certificates/asked", _MANAGED | {"issuer": "Unknown"}, answers={"status": "inProgress"}),
    Sample("update", "managed/merge/asked", {"certificates": _CERTIFICATE}, rejected=InvalidArgument),
    Sample("read", "managed/pending/asked"),
    Sample("update", "managed/pending/asked", answers={"status": "cancelled"}),
    Sample("delete", "managed/pending/asked"),
    Sample("update", "managed/import/brought", {"bundle": _SIGNED}, answers={"version": 1}),
    Sample("read", "managed/backup/own"),
    Sample("update", "managed/restore", {"backup": "AAAA"}, rejected=InvalidArgument),
    Sample("delete", "managed/certificates/own"),
    Sample("update", "managed/certificates/own", _MANAGED, rejected=AlreadyExists),
    Sample("read", "managed/deleted/own"),
    Sample("update", "managed/recover/own"),
    Sample("delete", "managed/certificates/own"),
    Sample("delete", "managed/deleted/own"),
    Sample("update", "managed/contacts", {"contacts": [{"email": "amy@example.com"}]}),
    Sample("read", "managed/contacts"),
    Sample("delete", "managed/contacts"),
    Sample("update", "managed/issuers/ours", {"role": "web"}),
    Sample("read", "managed/issuers/ours", answers={"role": "web", "enabled": True}),
    Sample("list", "managed/issuers"),
    Sample("delete", "managed/issuers/ours"),
    Sample("update", "config/recovery", {"days": 30}),
    Sample("read", "config/recovery", answers={"days": 30}),
]


class OneDirectory(PkiEngine):
    """Has only one ACME directory. The others share its handlers, and would quadruple the samples."""

    def paths(self) -> Sequence[PathSpec]:
        return [path for path in super().paths() if "/acme/" not in path.pattern]


PKI = Conformance(
    OneDirectory,
    [
        Sample("read", "cert/ca", rejected=InvalidArgument),
        Sample("list", "issuers", rejected=NotFound),
        Sample("update", "root/generate/elsewhere", _ROOT, rejected=InvalidArgument),
        Sample("update", "root/generate/internal", _ROOT),
        Sample("update", "root/generate/internal", _ROOT, rejected=InvalidArgument),
        Sample("read", "ca/pem"),
        Sample("read", "ca_chain"),
        Sample("list", "issuers"),
        Sample("read", "issuer/first"),
        Sample("patch", "issuer/first", {"usage": "issuing-certificates,crl-signing,ocsp-signing"}),
        Sample("update", "issuer/first", {"leaf_not_after_behavior": "truncate"}),
        Sample("update", "roles/web", {"allowed_domains": "example.com", "allow_subdomains": True, "key_type": "ec"}),
        Sample("patch", "roles/web", {"ttl": "1h"}, answers={"ttl": 3600, "allow_subdomains": True}),
        Sample("read", "roles/web", answers={"allowed_domains": ["example.com"], "key_bits": 256}),
        Sample("list", "roles", answers={"keys": ["web"]}),
        Sample("update", "issue/web", {"common_name": "web.example.com"}),
        Sample("patch", "roles/web", {"generate_lease": True}),
        Sample("update", "issue/web", {"common_name": "web.example.com"}),
        Sample("patch", "roles/web", {"generate_lease": False}),
        Sample("update", "issue/web", {"common_name": "example.org"}, rejected=InvalidArgument),
        Sample("update", "sign/web", {"csr": _REQUEST}),
        Sample("update", "sign/web", {"csr": "a file's name"}, rejected=InvalidArgument),
        Sample("update", "sign-verbatim", {"csr": _REQUEST}),
        Sample("update", "root/sign-intermediate", {"csr": _REQUEST, "common_name": "Below"}),
        Sample("update", "intermediate/generate/internal", {"common_name": "Below", "key_type": "ed25519"}),
        Sample("list", "certs"),
        Sample("list", "certs/detailed"),
        Sample("read", "cert/11:22", rejected=NotFound),
        Sample("update", "revoke", {"serial_number": "11:22"}, rejected=InvalidArgument),
        Sample("read", "crl"),
        Sample("read", "ocsp/MEMw"),
        Sample("update", "config/urls", {"crl_distribution_points": "http://ca.example.com/crl"}),
        Sample("update", "config/crl", {"expiry": "24h"}),
        Sample("update", "config/cluster", {"path": "https://ca.example.com/v1/pki"}),
        Sample("update", "tidy", {"tidy_cert_store": True, "tidy_revoked_certs": True}),
        Sample("read", "tidy-status", answers={"state": "Running"}),
        Sample("update", "tidy-cancel"),
        Sample("update", "config/auto-tidy", {"enabled": False}),
        Sample("read", "config/auto-tidy", answers={"enabled": False}),
        Sample("list", "keys"),
        Sample("update", "keys/generate/internal", {"key_type": "ec", "key_bits": 384, "key_name": "spare"}),
        Sample("read", "key/spare", answers={"key_name": "spare", "key_type": "ec"}),
        Sample("update", "key/spare", {"key_name": "other"}),
        Sample("update", "config/keys", {"default": "other"}),
        Sample("read", "config/keys"),
        Sample("delete", "key/other"),
        Sample("update", "keys/import", {"pem_bundle": _KEY}),
        Sample("update", "config/issuers", {"default": "first"}),
        Sample("read", "config/issuers", answers={"default_follows_latest_issuer": False}),
        Sample("update", "root/replace", {"default": "first"}),
        Sample(
            "update", "revoke-with-key", {"certificate": _CERTIFICATE, "private_key": _KEY}, rejected=InvalidArgument
        ),
        Sample("update", "ocsp", {"request": "MEMw"}),
        *(Sample("read", f"config/{name}") for name in ("urls", "crl", "cluster")),
        *(Sample("read", f"crl/{name}") for name in ("pem", "rotate", "rotate-delta")),
        *(Sample("read", f"crl/{name}") for name in ("delta", "delta/pem")),
        *(Sample("read", f"issuer/first/{name}") for name in ("der", "pem", "json", "crl", "crl/der", "crl/pem")),
        *(Sample("read", f"issuer/first/crl/{name}") for name in ("delta", "delta/der", "delta/pem")),
        *(Sample("read", name) for name in ("ca", "cert/ca", "cert/ca_chain", "cert/crl", "cert/delta-crl")),
        *(Sample("read", f"cert/11:22/{name}", rejected=NotFound) for name in ("raw", "raw/pem")),
        *(Sample("read", f"unified-crl{name}") for name in ("", "/pem", "/delta", "/delta/pem")),
        *(Sample("read", f"issuer/first/unified-crl{name}") for name in ("", "/der", "/pem")),
        *(Sample("read", f"issuer/first/unified-crl/delta{name}") for name in ("", "/der", "/pem")),
        *(Sample("read", name) for name in ("cert/unified-crl", "cert/unified-delta-crl", "unified-ocsp/MEMw")),
        Sample("update", "unified-ocsp", {"request": "MEMw"}),
        Sample("list", "certs/revoked", rejected=NotFound),
        Sample("update", "issuer/first/issue/web", {"common_name": "web.example.com"}),
        Sample("update", "issuer/first/sign/web", {"csr": _REQUEST}),
        Sample("update", "issuer/first/sign-verbatim", {"csr": _REQUEST}),
        Sample("update", "issuer/first/sign-verbatim/web", {"csr": _REQUEST}),
        Sample("update", "sign-verbatim/web", {"csr": _REQUEST}),
        Sample("update", "issuer/first/sign-intermediate", {"csr": _REQUEST, "common_name": "Below"}),
        Sample("update", "root/sign-self-issued", {"certificate": _CERTIFICATE}),
        Sample("update", "issuer/first/sign-self-issued", {"certificate": _CERTIFICATE}),
        Sample("update", "issuer/first/resign-crls", {"crl_number": 1}),
        Sample("update", "issuer/first/sign-revocation-list", {"crl_number": 2}),
        Sample("update", "issuers/generate/root/internal", _ROOT | {"issuer_name": "second"}),
        Sample("update", "root/rotate/internal", _ROOT | {"issuer_name": "third"}),
        Sample("update", "issuers/generate/intermediate/internal", {"common_name": "Below", "key_type": "ec"}),
        Sample("update", "intermediate/cross-sign", {"common_name": "Below"}),
        Sample("update", "intermediate/set-signed", {"certificate": _CERTIFICATE}),
        *(Sample("update", name, {"pem_bundle": _CERTIFICATE}) for name in _BUNDLES),
        Sample("update", "issuer/second", {"issuer_name": "last"}, answers={"issuer_name": "last"}),
        Sample("update", "issuer/last/revoke"),
        *MANAGED,
        Sample("update", "config/acme", {"enabled": True}, answers={"enabled": True}),
        Sample("read", "config/acme", answers={"default_directory_policy": "sign-verbatim"}),
        *(Sample("read", f"acme/{name}") for name in ("directory", "new-nonce")),
        Sample("update", "acme/new-eab"),
        *(Sample("update", f"acme/{name}", {"protected": "e30"}) for name in _BY_ACME),
        Sample("list", "acme/mgmt/account/keyid", rejected=NotFound),
        Sample("read", "acme/mgmt/account/keyid/none", rejected=NotFound),
        Sample("update", "acme/mgmt/account/keyid/none", {"status": "revoked"}, rejected=NotFound),
        Sample("list", "eab"),
        Sample("delete", "eab/none"),
        Sample("delete", "roles/web"),
        Sample("delete", "issuer/first"),
        Sample("delete", "root"),
    ],
    context=asked_by_an_operator,
)
