"""Cross-signing, CRL signing and unusual CSRs and subjects. tests/integration/differential compares them with Vault."""

import base64
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from support.node.core_node import CoreNode
from support.node.pki import WEB, crl, issued, parsed, pki
from support.samples.pki import SHA1_CSR, authority

from holdfast.core.plugin.helpers.crypto.x509_names import extension_of
from holdfast.engines.pki import encoding
from holdfast.proto.errors import InvalidArgument, PermissionDenied

SIGN, RESIGN = "pki/issuer/default/sign-revocation-list", "pki/issuer/default/resign-crls"


async def token_with(node: CoreNode, rules: dict[str, str]) -> str:
    policy = "\n".join(f'path "{path}" {{ capabilities = ["{capability}"] }}' for path, capability in rules.items())
    await node.ask("update", "sys/policies/acl/p", {"policy": policy})
    return await node.token_by("auth/token/create", {"policies": ["p"]})


async def sign_entries(node: CoreNode, **times: Any) -> str:
    entries = [{"serial_number": serial, "revocation_time": time} for serial, time in times.items()]
    return str((await node.ask("update", SIGN, {"revoked_certs": entries}))["crl"])


async def test_a_cross_signed_root_chains_to_the_old_root_and_keeps_its_constraints() -> None:
    node = await pki()
    await node.ask("update", "pki/config/urls", {"crl_distribution_points": "http://ca.example.com/crl"})
    limits = {"permitted_dns_domains": "example.com", "max_path_length": 1}
    new = await node.ask("update", "pki/root/rotate/internal", {"common_name": "Next", "key_type": "ed25519", **limits})
    request = {"certificate": new["certificate"]}
    crossed = parsed(await node.ask("update", "pki/root/sign-self-issued", request))
    old = parsed(await node.ask("read", "pki/cert/ca"))
    crossed.verify_directly_issued_by(old)
    assert (crossed.subject, crossed.public_key()) == (parsed(new).subject, parsed(new).public_key())
    for kind in (x509.NameConstraints, x509.BasicConstraints, x509.SubjectKeyIdentifier):
        assert extension_of(crossed, kind) == extension_of(parsed(new), kind)
    assert extension_of(crossed, x509.AuthorityKeyIdentifier) == extension_of(old, x509.AuthorityKeyIdentifier)
    assert extension_of(crossed, x509.CRLDistributionPoints) is not None
    with pytest.raises(InvalidArgument, match="different key types"):
        await node.ask(
            "update", "pki/root/sign-self-issued", {**request, "require_matching_certificate_algorithms": True}
        )
    leaf = (await issued(node)).public_bytes(Encoding.PEM).decode()
    with pytest.raises(InvalidArgument, match="not a CA certificate"):
        await node.ask("update", "pki/root/sign-self-issued", {"certificate": leaf})


async def test_a_policy_that_denies_signing_applies_to_every_spelling_of_the_path() -> None:
    node = await pki(issuer_name="root")
    request = {"certificate": authority("Other")[0]}
    token = await token_with(node, {"pki/*": "update"})
    with pytest.raises(PermissionDenied):  # the path requires sudo
        await node.ask("update", "pki/root/sign-self-issued", request, token=token)
    for path, data in (("pki/issuer/root/sign-self-issued", request), (SIGN, {}), (RESIGN, {})):
        await node.ask("update", path, data, token=token)
    token = await token_with(node, {"pki/*": "update", "pki/root/*": "deny", "pki/issuer/root/*": "deny"})
    for path, data in (("pki/issuer/default/sign-self-issued", request), (SIGN, {}), (RESIGN, {})):
        with pytest.raises(PermissionDenied):
            await node.ask("update", path, data, token=token)


async def test_resigning_merges_crls_with_the_earliest_revocation_times() -> None:
    node = await pki()
    crls = [await sign_entries(node, aa=2000, bb=3000), await sign_entries(node, bb="1970-01-01T00:16:40Z", cc=4000)]
    response = await node.core.handle(node.request("update", RESIGN, {"crls": crls, "crl_number": 5, "format": "der"}))
    assert response.data is not None
    merged = x509.load_der_x509_crl(base64.b64decode(response.data["crl"]))
    assert {entry.serial_number: entry.revocation_date_utc.timestamp() for entry in merged} == {
        0xAA: 2000,
        0xBB: 1000,
        0xCC: 4000,
    }
    assert merged.is_signature_valid(parsed(await node.ask("read", "pki/cert/ca")).public_key())  # type: ignore[arg-type]
    assert "several revocation times" in response.warnings[0]
    assert len(await crl(node)) == 0, "the mount's own CRL is unchanged"


@pytest.mark.parametrize(
    ("path", "data"),
    [
        (SIGN, {"revoked_certs": [{"serial_number": serial, "revocation_time": 1} for serial in ("0a", "00:0a")]}),
        (SIGN, {"revoked_certs": [{"serial_number": "00", "revocation_time": 1}]}),
        (SIGN, {"revoked_certs": [{"serial_number": "ff" * 20, "revocation_time": 1}]}),
        (SIGN, {"revoked_certs": [{"serial_number": "0a", "revocation_time": "yesterday"}]}),
        (SIGN, {"revoked_certs": [{"serial_number": "0a", "revocation_time": "1900-01-01T00:00:00Z"}]}),
        (SIGN, {"extensions": [{"id": "1.99", "value": "BQA="}]}),
        (SIGN, {"extensions": [{"id": "2.5.29.020", "value": "AgEB"}]}),
        (RESIGN, {"crls": [authority("Not a CRL")[0]]}),
    ],
)
async def test_a_malformed_crl_request_is_rejected(path: str, data: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        await (await pki()).ask("update", path, data)


async def test_an_issuer_without_the_crl_signing_usage_signs_no_crl() -> None:
    node = await pki()
    await node.ask("patch", "pki/issuer/default", {"usage": "issuing-certificates"})
    with pytest.raises(InvalidArgument, match="lacks crl-signing"):
        await node.ask("update", SIGN)


async def test_the_sha1_signature_of_a_csr_is_verified() -> None:
    node = await pki({"allow_any_name": True})
    assert await node.ask("update", "pki/sign/r", {"csr": SHA1_CSR})
    altered = x509.load_pem_x509_csr(SHA1_CSR.encode()).public_bytes(Encoding.DER).replace(b"b.example", b"c.example")
    with pytest.raises(InvalidArgument, match="does not match its public key"):
        await node.ask("update", "pki/sign/r", {"csr": encoding.pem(altered, "CERTIFICATE REQUEST")})


async def test_a_subject_may_exceed_the_lengths_of_rfc_5280() -> None:
    node, name = await pki({**WEB, "country": "Germany"}), f"{'a' * 60}.example.com"
    assert (await issued(node, name)).subject.rfc4514_string() == f"CN={name},C=Germany"
    await node.ask("patch", "pki/roles/r", {"country": "Österreich"})
    assert (await issued(node, name)).subject.rfc4514_string().endswith("C=Österreich")
    with pytest.raises(InvalidArgument, match="country must be"):
        await node.ask("patch", "pki/roles/r", {"subject_order": "legacy"})


async def test_an_ocsp_expiry_of_zero_omits_the_next_update() -> None:
    node = await pki()
    await node.ask("update", "pki/config/crl", {"ocsp_expiry": "0s"})
    root = parsed(await node.ask("read", "pki/cert/ca"))
    request = ocsp.OCSPRequestBuilder().add_certificate(root, root, hashes.SHA256()).build().public_bytes(Encoding.DER)
    response = await node.core.handle(node.request("update", "pki/ocsp", {"request": encoding.to_base64(request)}))
    assert response.raw is not None
    assert ocsp.load_der_ocsp_response(response.raw.body).next_update_utc is None


async def test_a_cancelled_tidy_operation_is_not_reported_as_finished() -> None:
    node = await pki()
    await node.ask("update", "pki/tidy", {"tidy_cert_store": True})
    assert (await node.ask("update", "pki/tidy-cancel"))["state"] == "Cancelled"
