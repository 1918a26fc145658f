"""PKI issuance and revocation with Vault's semantics. test_pki_with_openssl.py verifies them with OpenSSL."""

import asyncio
import base64
from datetime import UTC, datetime
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.node.core_node import CoreNode
from support.node.pki import WEB, crl, issued, parsed, pki, work
from support.samples.pki import request

from holdfast.engines.pki.revocation import crl_encoding
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated


def names(certificate: x509.Certificate) -> list[str]:
    found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return [str(one.value) for one in found]


async def test_the_detailed_list_has_names_expiry_and_revocation_in_pages() -> None:
    node = await pki()
    leaf = await node.ask("update", "pki/issue/r", {"common_name": "a.example.com", "alt_names": "b.example.com"})
    await node.ask("update", "pki/revoke", {"serial_number": leaf["serial_number"]})
    listed = (await node.ask("list", "pki/certs/detailed"))["key_info"]
    summary = listed[leaf["serial_number"]]
    assert (summary["common_name"], summary["dns_names"]) == ("a.example.com", ["a.example.com", "b.example.com"])
    assert (summary["issuer"], summary["is_ca"], summary["revocation_time"]) == ("CN=Root", False, int(node.time))
    assert datetime.fromisoformat(summary["not_after"]) == parsed(leaf).not_valid_after_utc
    assert [one["common_name"] for one in listed.values() if one["is_ca"]] == ["Root"]
    first = await node.ask("list", "pki/certs/detailed", {"limit": 1})
    second = await node.ask("list", "pki/certs/detailed", {"limit": 1, "after": first["keys"][0]})
    assert first["key_info"] | second["key_info"] == listed


async def test_the_detailed_list_has_a_certificate_with_overlong_names() -> None:
    node = await pki({"allow_any_name": True, "enforce_hostnames": False, "country": "Germany"})
    await node.ask("update", "pki/issue/r", {"common_name": "a " * 40 + "b"})
    listed = (await node.ask("list", "pki/certs/detailed"))["key_info"]
    assert {one["common_name"] for one in listed.values()} == {"Root", "a " * 40 + "b"}


async def test_certificate_matches_role_and_request() -> None:
    node = await pki({**WEB, "organization": "Example", "ttl": "1h", "max_ttl": "2h", "ext_key_usage": "TimeStamping"})
    await node.ask("patch", "pki/roles/r", {"allow_ip_sans": True})
    found = await issued(node, alt_names="b.example.com", ip_sans="10.0.0.1,::1", ttl="90m")
    assert found.subject.rfc4514_string() == "CN=a.example.com,O=Example"
    assert names(found) == ["a.example.com", "b.example.com", "10.0.0.1", "::1"]
    now = datetime.fromtimestamp(node.time, UTC)
    assert (found.not_valid_after_utc - now).total_seconds() == 5400
    assert (now - found.not_valid_before_utc).total_seconds() == 30
    purposes = found.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    wanted = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.TIME_STAMPING}
    assert set(purposes) == wanted
    assert ((await issued(node, ttl="9h")).not_valid_after_utc - now).total_seconds() == 7200
    assert ((await issued(node)).not_valid_after_utc - now).total_seconds() == 3600
    root = x509.load_pem_x509_certificate((await node.ask("read", "pki/cert/ca"))["certificate"].encode())
    found.verify_directly_issued_by(root)


@pytest.mark.parametrize(
    ("role", "name", "allowed"),
    [
        (WEB, "a.example.com", True),
        (WEB, "A.Example.COM", True),
        (WEB, "a.b.example.com", True),
        (WEB, "*.example.com", True),
        (WEB | {"enforce_hostnames": False}, "*.*.example.com", False),
        (WEB | {"enforce_hostnames": False}, "a.*.example.com", False),
        (WEB | {"enforce_hostnames": False}, "ada@*.example.com", False),
        ({"allowed_domains": "*.example.com", "allow_bare_domains": True}, "*.example.com", True),
        ({"allowed_domains": "*.example.com", "allow_bare_domains": True}, "a.example.com", False),
        (WEB, "example.com", False),
        (WEB, "badexample.com", False),
        (WEB, "a.example.com.evil.org", False),
        (WEB, "who@mail.example.com", True),
        (WEB, "who@example.com", False),
        (WEB, "localhost", True),
        (WEB, "a b.example.com", False),
        (WEB, "a_*.example.com", False),
        (WEB, "*.*.example.com", False),
        (WEB | {"allow_wildcard_certificates": False}, "*.example.com", False),
        (WEB | {"allow_localhost": False}, "localhost", False),
        (WEB | {"allow_bare_domains": True}, "example.com", True),
        (WEB | {"allow_bare_domains": True}, "who@example.com", True),
        (WEB | {"allow_subdomains": False, "allow_bare_domains": True}, "a.example.com", False),
        (WEB | {"allow_subdomains": False, "allow_bare_domains": True}, "*.example.com", False),
        ({"allowed_domains": "web-*.example.com", "allow_glob_domains": True}, "web-1.example.com", True),
        ({"allowed_domains": "web-*.example.com", "allow_glob_domains": True}, "db-1.example.com", False),
        ({"allow_any_name": True}, "anything.org", True),
        ({"allow_any_name": True}, "any thing", False),
        ({"allow_any_name": True, "enforce_hostnames": False}, "any thing", True),
        ({}, "a.example.com", False),
    ],
)
async def test_role_restricts_allowed_names(role: dict[str, Any], name: str, allowed: bool) -> None:
    node = await pki(role)
    for data in ({"common_name": name}, {"common_name": "", "alt_names": name}):
        if data["common_name"] == "":
            await node.ask("patch", "pki/roles/r", {"require_cn": False})
        if allowed:
            await node.ask("update", "pki/issue/r", data)
        else:
            with pytest.raises(InvalidArgument, match="not allowed by this role") as refused:
                await node.ask("update", "pki/issue/r", data)
            assert name not in str(refused.value)


@pytest.mark.parametrize(
    "data",
    [
        {"ip_sans": "10.0.0"},
        {"uri_sans": "spiffe://example.com/web"},
        {"other_sans": "1.2.3.4;UTF8:me"},
        {"other_sans": "me"},
        {"serial_number": "17"},
        {"user_ids": "me"},
        {"not_after": "2020-01-01T00:00:00Z"},
        {"not_after": "tomorrow"},
    ],
)
async def test_request_outside_role_is_rejected(data: dict[str, str]) -> None:
    node = await pki()
    with pytest.raises(InvalidArgument):
        await issued(node, **data)


async def test_values_allowed_by_pattern_appear_in_certificate() -> None:
    allowed = {"allowed_uri_sans": "spiffe://example.com/*", "allowed_other_sans": "1.2.3.4;UTF-8:*@example.com"}
    node = await pki({**WEB, **allowed, "allowed_serial_numbers": "*", "allowed_user_ids": "dev-*"})
    more = {"uri_sans": "spiffe://example.com/web", "other_sans": "1.2.3.4;utf8:ada@example.com"}
    found = await issued(node, **more, serial_number="17", user_ids="dev-1")
    alternatives = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert alternatives.get_values_for_type(x509.UniformResourceIdentifier) == ["spiffe://example.com/web"]
    (other,) = alternatives.get_values_for_type(x509.OtherName)
    assert other.value == b"\x0c\x0fada@example.com"
    assert found.subject.get_attributes_for_oid(x509.NameOID.SERIAL_NUMBER)[0].value == "17"


async def test_international_names_are_punycode_encoded() -> None:
    node = await pki({"allowed_domains": "bücher.example,xn--bcher-kva.example", "allow_subdomains": True})
    found = await issued(node, "www.Bücher.example", alt_names="*.bücher.example")
    assert names(found) == ["*.xn--bcher-kva.example", "www.xn--Bcher-kva.example"]


async def test_sign_and_sign_verbatim() -> None:
    node = await pki()
    found = parsed(await node.ask("update", "pki/sign/r", {"csr": request("a.example.com", "b.example.com")}))
    assert names(found) == ["a.example.com", "b.example.com"]
    with pytest.raises(InvalidArgument, match="subject alternate name"):
        await node.ask("update", "pki/sign/r", {"csr": request("a.example.com", "evil.org")})
    with pytest.raises(InvalidArgument, match="requires keys of type ec"):
        await node.ask("update", "pki/sign/r", {"csr": request("a.example.com", kind="rsa", bits=2048)})
    found = parsed(await node.ask("update", "pki/sign-verbatim", {"csr": request("anything", "evil.org")}))
    assert (found.subject.rfc4514_string(), names(found)) == ("CN=anything", ["evil.org"])
    damaged = request("a.example.com").replace("A", "B")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "pki/sign/r", {"csr": damaged})


async def test_intermediate_ca_signs_with_chain_within_constraints() -> None:
    node = await pki(max_path_length="1")
    await node.ask("update", "sys/mounts/below", {"type": "pki"})
    made = await node.ask("update", "below/intermediate/generate/internal", {"common_name": "Below", "key_type": "ec"})
    signed = await node.ask("update", "pki/root/sign-intermediate", {"csr": made["csr"], "common_name": "Below"})
    below = parsed(signed)
    assert below.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length == 0
    by_request = parsed(await node.ask("update", "pki/root/sign-intermediate", {"csr": made["csr"]}))
    assert by_request.subject.rfc4514_string() == "CN=Below"
    brought = await node.ask(
        "update", "below/intermediate/set-signed", {"certificate": f"{signed['certificate']}\n{signed['issuing_ca']}"}
    )
    first, second = brought["imported_issuers"]
    assert brought["mapping"] == {first: made["key_id"], second: ""}
    again = await node.ask("update", "below/intermediate/set-signed", {"certificate": signed["certificate"]})
    assert (again["imported_issuers"], again["existing_issuers"]) == (None, [first])
    await node.ask("update", "below/roles/r", {"allow_any_name": True, "key_type": "ed25519"})
    leaf = await node.ask("update", "below/issue/r", {"common_name": "a.org", "ttl": "1h", "format": "pem_bundle"})
    assert leaf["certificate"].count("-----BEGIN") == 4  # the key, the certificate, and two above it
    assert leaf["ca_chain"] == [signed["certificate"], signed["issuing_ca"]]
    with pytest.raises(InvalidArgument, match="beyond the expiration of the CA"):
        await node.ask("update", "below/issue/r", {"common_name": "a.org", "not_after": "2099-01-01T00:00:00Z"})
    await node.ask("update", f"below/issuer/{first}", {"leaf_not_after_behavior": "truncate"})
    cut = await node.ask("update", "below/issue/r", {"common_name": "a.org", "not_after": "2099-01-01T00:00:00Z"})
    assert parsed(cut).not_valid_after_utc == below.not_valid_after_utc
    more = await node.ask("update", "below/intermediate/generate/internal", {"common_name": "x", "key_type": "ec"})
    with pytest.raises(InvalidArgument, match="cannot sign an intermediate CA"):
        await node.ask("update", "below/root/sign-intermediate", {"csr": more["csr"], "common_name": "x"})


async def test_crl_is_cached_and_shows_revocation_immediately() -> None:
    node = await pki()
    first, second = await issued(node), await issued(node)
    before = await crl(node)
    assert list(before) == []
    serial = first.serial_number.to_bytes(20).hex("-")
    told = await node.ask("update", "pki/revoke", {"serial_number": serial.upper()})
    assert (told["state"], told["revocation_time"]) == ("revoked", int(node.time))
    node.time += 10
    assert await node.ask("update", "pki/revoke", {"serial_number": serial}) == told
    after = await crl(node)
    assert [one.serial_number for one in after] == [first.serial_number]
    assert after.is_signature_valid(parsed(await node.ask("read", "pki/cert/ca")).public_key())
    number = [one.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number for one in (before, after)]
    assert number[0] < number[1]
    assert await crl(node) == after
    node.time += 18 * 3600  # a quarter of its lifetime
    later = await crl(node)
    assert later.next_update_utc > after.next_update_utc
    assert later.get_revoked_certificate_by_serial_number(second.serial_number) is None
    assert await node.ask("list", "pki/certs/revoked") == {
        "keys": [first.serial_number.to_bytes(20).lstrip(b"\0").hex(":")]
    }


async def test_delta_crl_has_revocations_since_full_crl() -> None:
    node = await pki()
    await node.ask("update", "pki/config/crl", {"auto_rebuild": True, "enable_delta": True})
    node.time += 3 * 86400 - node.time % (3 * 86400)
    certificate = await issued(node)
    await node.ask("update", "pki/revoke", {"serial_number": certificate.serial_number.to_bytes(20).hex()})
    for path in ("crl", "crl/delta"):
        assert [one.serial_number for one in await crl(node, path)] == [certificate.serial_number]
    node.time += 60 * 3600
    whole, delta = await crl(node), await crl(node, "crl/delta")
    assert ([one.serial_number for one in whole], len(list(delta))) == ([certificate.serial_number], 0)


async def test_revocations_span_many_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.engines.pki.revocation.ledger.PAGE_SIZE", 2)
    node = await pki()
    serials = {(await issued(node)).serial_number for _ in range(5)}
    for serial in serials:
        await node.ask("update", "pki/revoke", {"serial_number": serial.to_bytes(20).hex()})
    assert {one.serial_number for one in await crl(node)} == serials


async def test_request_can_select_issuer_as_in_vault_guides() -> None:
    node, other = await pki(issuer_name="first"), {"common_name": "Second", "issuer_name": "second", "ttl": "700h"}
    await node.ask("update", "pki/root/generate/internal", other)
    await node.ask("update", "sys/mounts/below", {"type": "pki"})
    csr = (await node.ask("update", "below/intermediate/generate/internal", {"common_name": "Below"}))["csr"]
    for path, more in (("pki/root/sign-intermediate", {"max_path_length": -1}), ("pki/sign-verbatim", {})):
        for issuer, name in (("first", "Root"), ("second", "Second")):
            signed = parsed(await node.ask("update", path, {"csr": csr, "issuer_ref": issuer, "ttl": "1h", **more}))
            assert signed.issuer.rfc4514_string() == f"CN={name}"


async def test_reissued_or_reimported_issuer_keeps_revocations() -> None:
    node = await pki()
    certificate, root = await issued(node), parsed(await node.ask("read", "pki/cert/ca"))
    await node.ask("update", "pki/revoke", {"certificate": certificate.public_bytes(Encoding.PEM).decode()})
    asked = ocsp.OCSPRequestBuilder().add_certificate(certificate, root, hashes.SHA256()).build()

    async def check() -> None:
        assert [one.serial_number for one in await crl(node)] == [certificate.serial_number]
        encoded = base64.b64encode(asked.public_bytes(Encoding.DER)).decode()
        answer = await node.core.handle(node.request("update", "pki/ocsp", {"request": encoded}, token=""))
        assert answer.raw is not None
        told = ocsp.load_der_ocsp_response(answer.raw.body)
        assert told.certificate_status is ocsp.OCSPCertStatus.REVOKED

    fresh = await node.ask("update", "pki/root/generate/existing", {"common_name": "Root", "ttl": "87600h"})
    await node.ask("update", "pki/config/issuers", {"default": fresh["issuer_id"]})
    await check()
    for issuer in (await node.ask("list", "pki/issuers"))["keys"]:
        await node.ask("delete", f"pki/issuer/{issuer}")
    await node.ask("update", "pki/config/ca", {"pem_bundle": root.public_bytes(Encoding.PEM).decode()})
    await check()


@pytest.mark.each_api
async def test_last_common_name_is_certified_in_vaults_api(vault_api: bool) -> None:
    node = await pki()
    hosts = ("first.example.com", "last.example.com")
    subject = x509.Name(x509.NameAttribute(x509.NameOID.COMMON_NAME, host) for host in hosts)
    csr = x509.CertificateSigningRequestBuilder(subject).sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    request = {"csr": csr.public_bytes(Encoding.PEM).decode()}
    signed = parsed(await node.ask("update", "pki/sign/r", request))
    assert signed.subject.rfc4514_string() == f"CN={hosts[vault_api]}"


async def test_malformed_csr_is_rejected() -> None:
    node, key = await pki(), ec.generate_private_key(ec.SECP256R1())
    strange = x509.UnrecognizedExtension(
        x509.SubjectAlternativeName.oid, bytes.fromhex("30038701ff")
    )  # a short address
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "a.example.com")])
    builder = x509.CertificateSigningRequestBuilder(subject).add_extension(strange, critical=False)
    csr = builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()
    for path in ("pki/sign/r", "pki/sign-verbatim", "pki/root/sign-intermediate"):
        with pytest.raises(InvalidArgument, match="not a valid certificate signing request"):
            await node.ask("update", path, {"csr": csr})


@pytest.mark.parametrize(("kind", "name"), [("email", "a.example.com"), ("hostname", "ada@example.com")])
async def test_cn_validations_apply_regardless_of_allowed_names(kind: str, name: str) -> None:
    node = await pki({"allow_any_name": True, "cn_validations": kind})
    with pytest.raises(InvalidArgument, match="see cn_validations"):
        await issued(node, name)


async def test_unvalidated_common_name_cannot_claim_foreign_host() -> None:
    node = await pki({**WEB, "cn_validations": "disabled"})
    for name in ("evil.org", "ada@evil.org"):
        with pytest.raises(InvalidArgument, match="alternate name is not allowed"):
            await issued(node, name)
    found = await issued(node, "evil.org", exclude_cn_from_sans=True, alt_names="a.example.com")
    assert (found.subject.rfc4514_string(), names(found)) == ("CN=evil.org", ["a.example.com"])
    assert (await issued(node, "Ada Lovelace")).subject.rfc4514_string() == "CN=Ada Lovelace"


async def test_name_with_nul_byte_is_rejected() -> None:
    node = await pki({**WEB, "enforce_hostnames": False})
    csr = request("evil.org\0.example.com")
    with pytest.raises(InvalidArgument, match="not allowed"):
        await node.ask("update", "pki/sign/r", {"csr": csr})


async def test_ocsp_rejects_malformed_request() -> None:
    node = await pki()
    certificate, root = await issued(node), parsed(await node.ask("read", "pki/cert/ca"))
    one = ocsp.OCSPRequestBuilder().add_certificate(certificate, root, hashes.SHA1()).build().public_bytes(Encoding.DER)

    def sequence(content: bytes) -> bytes:
        return b"\x30\x82" + len(content).to_bytes(2) + content

    several = sequence(sequence(sequence(one[6:] * 2)))
    for asked in (b"", b"no request", one[:-1], several):
        data = {"request": base64.b64encode(asked).decode()}
        answer = await node.core.handle(node.request("update", "pki/ocsp", data, token=""))
        assert answer.raw is not None
        assert answer.raw.status == 400
        told = ocsp.load_der_ocsp_response(answer.raw.body)
        assert told.response_status is ocsp.OCSPResponseStatus.MALFORMED_REQUEST


async def test_concurrent_requests_build_crl_once(monkeypatch: pytest.MonkeyPatch) -> None:
    node, made = await pki(), []
    real = crl_encoding.sign_pages
    monkeypatch.setattr(crl_encoding, "sign_pages", lambda *args: made.append(1) or real(*args))
    lists = await asyncio.gather(*(crl(node) for _ in range(20)))
    assert len(made) == len({one.signature for one in lists}) == 1


async def test_expired_certificate_is_not_revoked() -> None:
    node = await pki()
    certificate = await issued(node, ttl="1h")
    node.time += 3601
    answer = await node.core.handle(
        node.request("update", "pki/revoke", {"serial_number": certificate.serial_number.to_bytes(20).hex()})
    )
    assert "already expired" in answer.warnings[0]
    assert list(await crl(node)) == []


async def test_all_issuers_are_deleted_with_sudo_only() -> None:
    node = await pki()
    rule = 'path "pki/*" { capabilities = ["create", "read", "update", "patch", "delete", "list"] }'
    await node.ask("update", "sys/policies/acl/daily", {"policy": rule})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": "daily"}))
    assert made.auth is not None
    with pytest.raises(PermissionDenied):
        await node.ask("delete", "pki/root", token=made.auth["client_token"])
    await node.ask("delete", "pki/root")
    with pytest.raises(NotFound):
        await node.ask("list", "pki/issuers")


async def test_not_after_stays_within_the_role() -> None:
    node = await pki({**WEB, "max_ttl": "1h"})
    now = datetime.fromtimestamp(node.time, UTC)
    found = await issued(node, not_after="2029-01-01T00:00:00Z")
    assert (found.not_valid_after_utc - now).total_seconds() == 3600
    with pytest.raises(InvalidArgument, match="send only one of them"):
        await issued(node, not_after="2029-01-01T00:00:00Z", ttl="10m")
    await node.ask("patch", "pki/roles/r", {"not_after": "2028-01-01T00:00:00Z"})
    assert (await issued(node, not_after="2029-01-01T00:00:00Z")).not_valid_after_utc == datetime(
        2028, 1, 1, tzinfo=UTC
    )


def ocsp_request(certificate: x509.Certificate, issuer: x509.Certificate, digest: hashes.HashAlgorithm) -> str:
    builder = ocsp.OCSPRequestBuilder().add_certificate(certificate, issuer, digest)
    request = builder.add_extension(x509.OCSPNonce(b"once"), critical=False).build()
    return base64.b64encode(request.public_bytes(Encoding.DER)).decode()


async def issued_for_ocsp_by_get() -> tuple[CoreNode, x509.Certificate, x509.Certificate]:
    """A node, a certificate and its issuer whose OCSP requests fit into a path, which cannot contain "//".

    The issuer's hashes and the serial number are random, so about one attempt in twenty has to be repeated."""
    while True:
        node = await pki()
        made = await node.ask(
            "update", "pki/intermediate/generate/internal", {"common_name": "Below", "key_type": "ec"}
        )
        signed = await node.ask("update", "pki/root/sign-intermediate", {"csr": made["csr"], "common_name": "Below"})
        brought = await node.ask("update", "pki/intermediate/set-signed", {"certificate": signed["certificate"]})
        await node.ask("update", "pki/config/issuers", {"default": brought["imported_issuers"][0]})
        certificate, issuer = await issued(node, ttl="1h"), parsed(signed)
        if not any("//" in ocsp_request(certificate, issuer, digest) for digest in (hashes.SHA1(), hashes.SHA256())):
            return node, certificate, issuer


async def test_ocsp_reports_certificate_status() -> None:
    node, certificate, root = await issued_for_ocsp_by_get()
    for digest in (hashes.SHA1(), hashes.SHA256()):
        encoded = ocsp_request(certificate, root, digest)
        for operation, path, data in (
            ("update", "pki/ocsp", {"request": encoded}),
            ("read", f"pki/ocsp/{encoded}", {}),
        ):
            answer = await node.core.handle(node.request(operation, path, data, token=""))
            assert answer.raw is not None
            told = ocsp.load_der_ocsp_response(answer.raw.body)
            revoked = digest.name == "sha256"
            assert told.certificate_status is (ocsp.OCSPCertStatus.REVOKED if revoked else ocsp.OCSPCertStatus.GOOD)
            assert told.extensions.get_extension_for_class(x509.OCSPNonce).value.nonce.startswith(b"once")
            root.public_key().verify(told.signature, told.tbs_response_bytes, ec.ECDSA(hashes.SHA256()))
        await node.ask("update", "pki/revoke", {"certificate": certificate.public_bytes(Encoding.PEM).decode()})


async def test_unstored_certificate_is_revoked_by_pem_or_private_key() -> None:
    node = await pki({**WEB, "no_store": True})
    made = await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"})
    with pytest.raises(InvalidArgument, match="no certificate"):
        await node.ask("update", "pki/revoke", {"serial_number": made["serial_number"]})
    other = await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"})
    stolen = {"certificate": made["certificate"], "private_key": other["private_key"]}
    with pytest.raises(InvalidArgument, match="does not match the certificate"):
        await node.ask("update", "pki/revoke-with-key", stolen)
    await node.ask("update", "pki/revoke-with-key", {**stolen, "private_key": made["private_key"]})
    await node.ask("update", "pki/revoke", {"certificate": other["certificate"]})
    assert {one.serial_number for one in await crl(node)} == {parsed(one).serial_number for one in (made, other)}
    foreign = await pki({**WEB, "no_store": True})
    stranger = await foreign.ask("update", "pki/issue/r", {"common_name": "a.example.com"})
    with pytest.raises(InvalidArgument, match="no certificate"):
        await node.ask("update", "pki/revoke", {"certificate": stranger["certificate"]})


async def test_revoked_issuer_cannot_sign_and_is_in_parent_crl() -> None:
    node = await pki()
    made = await node.ask("update", "pki/intermediate/generate/internal", {"common_name": "Below", "key_type": "ec"})
    signed = await node.ask("update", "pki/root/sign-intermediate", {"csr": made["csr"], "common_name": "Below"})
    brought = await node.ask("update", "pki/intermediate/set-signed", {"certificate": signed["certificate"]})
    (below,) = brought["imported_issuers"]
    await node.ask("update", f"pki/issuer/{below}/issue/r", {"common_name": "a.example.com", "ttl": "1h"})
    with pytest.raises(FailedPrecondition, match="issuer"):
        await node.ask("update", "pki/revoke", {"serial_number": signed["serial_number"]})
    assert (await node.ask("update", f"pki/issuer/{below}/revoke"))["revoked"]
    with pytest.raises(InvalidArgument, match="was revoked"):
        await node.ask("update", f"pki/issuer/{below}/issue/r", {"common_name": "a.example.com", "ttl": "1h"})
    assert [one.serial_number for one in await crl(node)] == [parsed(signed).serial_number]


async def test_tidy_removes_only_expired_certificates() -> None:
    node = await pki()
    short, long = await issued(node, ttl="1h"), await issued(node, ttl="700h")
    for certificate in (short, long):
        await node.ask("update", "pki/revoke", {"serial_number": certificate.serial_number.to_bytes(20).hex()})
    await node.ask("update", "pki/tidy", {"tidy_cert_store": True, "tidy_revoked_certs": True, "safety_buffer": "24h"})
    for days, left in ((0.5, {short, long}), (2, {long})):
        node.time += days * 86400
        await work(node)
        assert {one.serial_number for one in await crl(node)} == {one.serial_number for one in left}
        if days < 1:
            assert (await node.ask("read", "pki/tidy-status"))["state"] == "Finished"
            await node.ask(
                "update",
                "pki/config/auto-tidy",
                {"enabled": True, "tidy_cert_store": True, "tidy_revoked_certs": True, "safety_buffer": "24h"},
            )
    with pytest.raises(NotFound):
        await node.ask("read", f"pki/cert/{short.serial_number.to_bytes(20).hex()}")
    await node.ask("read", f"pki/cert/{long.serial_number.to_bytes(20).hex()}")


@pytest.mark.mode_difference("PKI tidy")
@pytest.mark.parametrize("path", ["tidy", "config/auto-tidy"])
async def test_tidy_removes_expired_issuers_except_the_default_only_in_vault_mode(path: str, applies: bool) -> None:
    node = await pki()
    await node.ask("delete", "pki/root")
    for name, ttl in (("first", "1h"), ("expired", "1h"), ("recent", "40h"), ("valid", "700h")):
        root = {"common_name": name, "issuer_name": name, "key_type": "ec", "ttl": ttl}
        await node.ask("update", "pki/root/generate/internal", root)
    node.time += 48 * 3600
    settings = {"tidy_expired_issuers": True, "issuer_safety_buffer": "24h"}
    await node.ask("update", f"pki/{path}", settings if path == "tidy" else {**settings, "enabled": True})
    await work(node)
    remaining = {info["issuer_name"] for info in (await node.ask("list", "pki/issuers"))["key_info"].values()}
    assert remaining == {"first", "recent", "valid"} | (set() if applies else {"expired"})
    assert len((await node.ask("list", "pki/keys"))["keys"]) == 4


async def test_public_endpoints_need_no_token_and_reveal_no_key() -> None:
    node = await pki()
    await issued(node)
    for path in (
        "ca",
        "ca/pem",
        "ca_chain",
        "crl/pem",
        "issuer/default/json",
        "issuer/default/crl/pem",
        "cert/ca_chain",
    ):
        answer = await node.core.handle(node.request("read", f"pki/{path}", token=""))
        assert b"PRIVATE" not in (answer.raw.body if answer.raw else repr(answer.data).encode())
    for path in ("issuer/default", "roles/r", "config/urls"):
        with pytest.raises(Unauthenticated):
            await node.core.handle(node.request("read", f"pki/{path}", token=""))
