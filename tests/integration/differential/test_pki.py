"""The PKI engine."""

from cryptography import x509
from support.differential import Servers, Session
from support.samples.pki import SHA1_CSR, authority, request

CSR = request("b.example.test")
ED25519_CSR = request("b.example.test", kind="ed25519", bits=0)
URL = "http://127.0.0.1:1/v1/pki"
EC = {"key_type": "ec"}
WEB = {"allowed_domains": "example.test", "allow_subdomains": True, "ttl": "1h", **EC}


def test_pki(servers: Servers) -> None:
    with servers.compare("pki") as api:
        api.post("sys/mounts/pki", type="pki")
        read_without_an_issuer(api)
        api.post("pki/root/generate/internal", common_name="Root", ttl="700h", issuer_name="root", key_name="k", **EC)
        configure(api)
        issue_and_revoke(api)
        sign_crls(api)
        manage_issuers(api)
        tidy(api)
        api.delete("pki/root")


def read_without_an_issuer(api: Session) -> None:
    for path in ("ca", "ca/pem", "ca_chain", "crl", "crl/pem", "crl/delta", "crl/delta/pem", "config/urls"):
        api.get(f"pki/{path}")
    for path in ("cert/ca", "cert/ca_chain", "issuer/default", "cert/crl"):
        api.get(f"pki/{path}", error="" if path in ("issuer/default", "cert/crl") else "no default issuer")
    for path in ("", "/pem", "/json", "/crl"):
        api.get(f"pki/issuer/absent{path}", error="unable to find PKI issuer for reference")
    api.get("pki/key/absent", error="unable to find PKI key for reference")
    for folder in ("issuers", "keys", "roles", "certs", "certs/revoked", "eab", "acme/mgmt/account/keyid"):
        api.list(f"pki/{folder}", error="")


def configure(api: Session) -> None:
    for name, change in {
        "urls": {"ocsp_servers": f"{URL}/ocsp", "crl_distribution_points": [f"{URL}/crl"]},
        "crl": {"expiry": "2880m", "ocsp_expiry": "0s", "max_crl_entries": 500},
        "cluster": {"path": URL},
        "acme": {"enabled": True},
        "auto-tidy": {"enabled": False, "tidy_cert_store": True},
        "issuers": {"default": "root"},
        "keys": {"default": "k"},
    }.items():
        api.get(f"pki/config/{name}")
        api.configure(f"pki/config/{name}", **change)
    api.post("pki/roles/absent/acme/new-eab")
    binding = api.post("pki/acme/new-eab")
    api.list("pki/eab")
    api.delete(f"pki/eab/{binding['data.id']}")
    api.get("pki/acme/directory")
    api.get("pki/acme/mgmt/account/keyid/absent", error="")
    api.reject("pki/acme/mgmt/account/keyid/absent", status="revoked")
    api.crud("pki/roles", WEB, {"max_ttl": "2h"})


def issue_and_revoke(api: Session) -> None:
    api.post("pki/roles/web", **WEB)
    api.request("PATCH", "pki/roles/web", {"ou": "Unit", "country": "Germany"})
    issued = api.post("pki/issue/web", common_name="a.example.test")
    api.post("pki/issue/web", common_name=f"{'a' * 60}.example.test", private_key_format="pkcs8")
    api.post("pki/issue/web", common_name="a.example.test", format="der", ip_sans="127.0.0.1")
    api.post("pki/issuer/root/issue/web", common_name="a.example.test", format="pem_bundle")
    api.post("pki/issue/web", common_name="a.example.test", remove_roots_from_chain=True)
    for csr in (CSR, SHA1_CSR):
        api.post("pki/sign/web", csr=csr)
    api.post("pki/sign-verbatim", csr=CSR, ttl="1h")
    api.reject("pki/issue/web", "invalid label", common_name=f"{'a' * 64}.example.test")
    api.post("pki/roles/fast", **WEB | {"key_type": "ed25519"}, key_bits=2048, no_store=True, generate_lease=True)
    api.post("pki/issue/fast", common_name="a.example.test")
    api.post("pki/sign/fast", csr=ED25519_CSR)
    api.reject("pki/issue/absent", "unknown role", common_name="a.example.test")
    api.reject("pki/issue/web", "the common_name field is required")
    api.reject("pki/issue/web", "not allowed by this role", common_name="a.other.test")
    api.reject("pki/issue/web", "not allowed by this role", common_name="a.example.test", alt_names="a.other.test")
    api.reject("pki/issue/web", "beyond the expiration of the CA certificate", common_name="a.example.test", ttl="750h")
    api.reject("pki/sign/web", "role requires keys of type ec", csr=ED25519_CSR)
    api.reject("pki/sign/web", csr="not PEM")

    serial = issued["data.serial_number"]
    api.get(f"pki/cert/{serial}")
    for _ in range(2):
        api.post("pki/revoke", serial_number=serial)
    api.reject("pki/revoke", "not found", serial_number="11:22")
    other = api.post("pki/issue/web", common_name="a.example.test")
    api.post("pki/revoke-with-key", certificate=other["data.certificate"], private_key=other["data.private_key"])
    for name in (serial, f"{serial}/raw", f"{serial}/raw/pem", "ca", "ca_chain", "crl", "delta-crl"):
        api.get(f"pki/cert/{name}", token="")
    api.get("pki/cert/11:22", error="")
    for path in ("ca", "ca/pem", "ca_chain", "crl", "crl/pem", "crl/delta", "crl/rotate", "crl/rotate-delta"):
        api.get(f"pki/{path}")
    for path in ("json", "der", "pem", "crl", "crl/der", "crl/pem", "crl/delta", "crl/delta/der", "crl/delta/pem"):
        api.get(f"pki/issuer/root/{path}", token="")
    for folder in ("certs", "certs/revoked"):
        api.list(f"pki/{folder}")


def sign_crls(api: Session) -> None:
    reason = {"id": "2.5.29.21", "value": "CgEB"}
    entries = [
        {"serial_number": "0a:0b", "revocation_time": "2024-01-01T00:00:00Z", "extensions": [reason]},
        {"serial_number": "0c", "revocation_time": 1_700_000_000},
    ]
    path = "pki/issuer/root/sign-revocation-list"
    signed = api.post(path, crl_number=7, revoked_certs=entries)
    api.post(path, crl_number=8, delta_crl_base_number=7, next_update="1h", format="der")
    api.reject(path, "reserved", extensions=[{"id": "2.5.29.20", "value": "AgEB"}])
    api.reject(path, revoked_certs=[{"serial_number": "0a"}])
    api.reject(path, "must be greater than 0", next_update="0s")
    combined = api.post("pki/issuer/root/resign-crls", crls=[signed["data.crl"]] * 2, crl_number=9)
    for result in (signed, combined):
        ours, *theirs = map(describe_crl, result.values("data.crl"))
        assert [ours, ours] == theirs
    api.post("pki/issuers/generate/root/exported", common_name="Next", issuer_name="next", **EC)
    api.reject("pki/issuer/next/resign-crls", "not signed by", crls=[signed["data.crl"]])


def describe_crl(pem: str) -> tuple[object, ...]:
    crl = x509.load_pem_x509_crl(pem.encode())
    assert crl.next_update_utc is not None
    return (
        {entry.serial_number: (entry.revocation_date_utc, list(entry.extensions)) for entry in crl},
        [extension for extension in crl.extensions if extension.oid != x509.AuthorityKeyIdentifier.oid],
        crl.next_update_utc - crl.last_update_utc,
    )


def manage_issuers(api: Session) -> None:
    certificate, key = authority("Other")
    for path in ("root", "issuer/next"):
        ours, *theirs = map(
            describe_certificate,
            api.post(f"pki/{path}/sign-self-issued", certificate=certificate).values("data.certificate"),
        )
        assert [ours, ours] == theirs
    csr = api.post("pki/intermediate/generate/internal", common_name="Below", **EC)["data.csr"]
    below = api.post("pki/root/sign-intermediate", csr=csr, common_name="Below", ttl="99h")["data.certificate"]
    api.reject("pki/root/sign-self-issued", "given certificate is not self-issued", certificate=below)
    imported = api.post("pki/intermediate/set-signed", certificate=below)
    api.post("pki/issuers/import/cert", pem_bundle=below)
    api.post("pki/config/ca", pem_bundle=f"{key}\n{certificate}")
    api.post("pki/intermediate/cross-sign", common_name="Root", key_ref="k")
    api.post(f"pki/issuer/{imported['data.imported_issuers.0']}/revoke")
    api.get("pki/issuer/root")
    api.request("PATCH", "pki/issuer/root", {"leaf_not_after_behavior": "always_enforce_err", "manual_chain": "self"})
    api.reject("pki/root/sign-intermediate", "beyond the expiration", csr=csr, common_name="Below", ttl="750h")
    api.reject("pki/issuer/next", "issuer name already in use", issuer_name="root")
    api.post("pki/root/replace", default="next")
    api.post("pki/keys/generate/exported", key_name="spare", key_type="ed25519", key_bits=2048)
    api.configure("pki/key/spare", key_name="spare")
    for folder in ("issuers", "keys"):
        api.list(f"pki/{folder}")
    api.delete("pki/key/spare")
    api.delete("pki/key/k", error="")
    api.delete("pki/issuer/next")


def describe_certificate(pem: str) -> tuple[object, ...]:
    certificate = x509.load_pem_x509_certificate(pem.encode())
    return (
        (certificate.issuer, certificate.subject, certificate.serial_number, certificate.not_valid_after_utc),
        {extension for extension in certificate.extensions if extension.oid != x509.AuthorityKeyIdentifier.oid},
    )


def tidy(api: Session) -> None:
    api.get("pki/tidy-status")
    api.post("pki/tidy-cancel")
    api.reject("pki/tidy", "must be greater than zero", tidy_expired_issuers=True, issuer_safety_buffer=0)
    api.post("pki/tidy", tidy_cert_store=True)
