"""The contents of PKI certificates match Vault's: subjects, usages, name constraints and signatures."""

import base64
import ipaddress
from typing import Any

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from support.node.core_node import CoreNode
from support.node.pki import WEB, crl, issued, parsed, pki

from holdfast.common import insecure
from holdfast.core.plugin.helpers.crypto.x509_names import extension_of
from holdfast.engines.pki.role import Role
from holdfast.gateways.vault.requests import path_of
from holdfast.proto.errors import InvalidArgument

PLACE = {"country": "US", "province": "CA", "locality": "City", "organization": "Org", "ou": "Unit"}
VAULT_DN, LEGACY_DN = "OU=Unit,O=Org,L=City,ST=CA,C=US", "ST=CA,L=City,OU=Unit,O=Org,C=US"
TEAM = x509.NameConstraints([x509.DNSName("team.example.com")], None)


def csr(subject: str, *extensions: x509.ExtensionType) -> str:
    name = x509.Name.from_rfc4514_string(subject, {"SN": NameOID.SERIAL_NUMBER})
    builder = x509.CertificateSigningRequestBuilder(name)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=True)
    return builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).public_bytes(Encoding.PEM).decode()


async def signed(node: CoreNode, path: str, request: str, **data: Any) -> x509.Certificate:
    return parsed(await node.ask("update", f"pki/{path}", {"csr": request, "ttl": "1h", **data}))


async def diagnose(node: CoreNode) -> list[str]:
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    return [finding["problem"] for finding in findings if finding["path"] == "pki/roles/r"]


async def test_sign_verbatim_keeps_the_usages_of_the_csr_but_creates_no_ca() -> None:
    node = await pki()
    client = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
    signs_anything = x509.KeyUsage(True, False, False, False, False, True, True, False, False)
    request = csr("CN=a", client, signs_anything, x509.BasicConstraints(ca=True, path_length=None))
    leaf = await signed(node, "sign-verbatim", request, ext_key_usage="ServerAuth")
    assert extension_of(leaf, x509.ExtendedKeyUsage) == client
    assert extension_of(leaf, x509.KeyUsage) == x509.KeyUsage(True, *[False] * 8)
    assert extension_of(leaf, x509.BasicConstraints) is None
    leaf = await signed(node, "sign-verbatim", csr("CN=a"), ext_key_usage="ServerAuth")
    assert list(extension_of(leaf, x509.ExtendedKeyUsage)) == [ExtendedKeyUsageOID.SERVER_AUTH]


@pytest.mark.parametrize("name", ["client_auth", "ExtKeyUsageClientAuth"])
async def test_only_extended_key_usage_applies_in_any_spelling(name: str) -> None:
    node = await pki()
    role = {**WEB, "server_flag": False, "client_flag": False, "ext_key_usage": name}
    written = await node.respond("update", "pki/roles/r", role)
    for response in (
        await node.respond("update", "pki/issue/r", {"common_name": "a.example.com"}),
        await node.respond("update", "pki/sign-verbatim", {"csr": csr("CN=a"), "ext_key_usage": name}),
    ):
        assert list(extension_of(parsed(response.data), x509.ExtendedKeyUsage)) == [ExtendedKeyUsageOID.CLIENT_AUTH]
        assert not response.warnings
    for texts in (written.warnings, await diagnose(node)):
        assert ["only names that Vault ignores" in text for text in texts] == [True]


@pytest.mark.parametrize(
    "other",
    [{"server_flag": True}, {"ext_key_usage": "code_signing,ServerAuth"}, {"ext_key_usage_oids": "1.3.6.1.5.5.7.3.1"}],
)
async def test_name_that_is_ignored_beside_another_usage_is_reported(other: dict[str, Any]) -> None:
    role = {**WEB, "server_flag": False, "client_flag": False, "ext_key_usage": "code_signing", **other}
    node = await pki()
    written = await node.respond("update", "pki/roles/r", role)
    response = await node.respond("update", "pki/issue/r", {"common_name": "a.example.com"})
    usages = extension_of(parsed(response.data), x509.ExtendedKeyUsage)
    assert ExtendedKeyUsageOID.CODE_SIGNING not in usages
    for texts in (written.warnings, response.warnings, await diagnose(node)):
        assert ["(code_signing)" in text for text in texts] == [True]


async def test_unknown_extended_key_usage_causes_a_warning_unless_the_csr_has_its_own() -> None:
    node = await pki()
    own = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
    for request, count in ((csr("CN=a"), 1), (csr("CN=a", own), 0)):
        response = await node.respond(
            "update", "pki/sign-verbatim", {"csr": request, "ext_key_usage": "Client,ServerAuth"}
        )
        assert ["(Client)" in warning for warning in response.warnings] == [True] * count


@pytest.mark.parametrize(
    ("allowed", "data", "expected", "has_warning"),
    [
        ("*", {}, ["device-7", "admin"], False),
        ("device-*", {}, ["device-7"], True),
        ("", {}, [], True),
        ("device-*", {"user_ids": "device-8"}, ["device-8"], False),
    ],
)
async def test_allowed_user_ids_of_a_csr_are_certified(
    allowed: str, data: dict[str, str], expected: list[str], has_warning: bool
) -> None:
    node = await pki({**WEB, "allowed_user_ids": allowed})
    request = csr("CN=a.example.com,UID=admin,UID=device-7")
    response = await node.respond("update", "pki/sign/r", {"csr": request, **data})
    assert [item.value for item in parsed(response.data).subject.get_attributes_for_oid(NameOID.USER_ID)] == expected
    assert ["UID" in warning for warning in response.warnings] == [True] * has_warning


async def test_sign_verbatim_backdates_as_its_role_says() -> None:
    node = await pki({**WEB, "not_before_duration": "2h"})
    assert (await signed(node, "sign-verbatim/r", csr("CN=a"))).not_valid_before_utc.timestamp() == node.time - 7200


async def test_use_csr_values_keeps_the_constraints_of_the_csr_and_of_the_request() -> None:
    node = await pki()
    client = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
    request = csr("CN=Team", TEAM, client, x509.BasicConstraints(ca=True, path_length=0))
    data = {"use_csr_values": True, "max_path_length": 3, "excluded_ip_ranges": "0.0.0.0/0"}
    ca = await signed(node, "root/sign-intermediate", request, **data)
    no_addresses = [x509.IPAddress(ipaddress.ip_network("0.0.0.0/0"))]
    assert extension_of(ca, x509.NameConstraints) == x509.NameConstraints(TEAM.permitted_subtrees, no_addresses)
    assert extension_of(ca, x509.ExtendedKeyUsage) == client
    assert extension_of(ca, x509.BasicConstraints).path_length == 0
    with pytest.raises(InvalidArgument, match="conflicts with the name constraints in the CSR"):
        await signed(node, "root/sign-intermediate", request, **data, permitted_dns_domains="other.example.com")


@pytest.mark.parametrize(
    ("constraint", "parameter", "inside", "outside"),
    [
        ({"permitted_dns_domains": "team.example.com"}, "alt_names", "A.Team.example.com", "myteam.example.com"),
        ({"permitted_dns_domains": ".example.com"}, "alt_names", "*.example.com", "example.com"),
        ({"excluded_dns_domains": "admin.example.com"}, "alt_names", "a.example.com", "*.example.com"),
        ({"permitted_ip_ranges": "10.0.0.0/8"}, "ip_sans", "10.1.2.3", "::1"),
        ({"excluded_ip_ranges": "10.0.0.0/8"}, "ip_sans", "192.0.2.1", "10.1.2.3"),
        ({"permitted_email_addresses": "example.com"}, "alt_names", "ada@example.com", "ada@example.org"),
        ({"excluded_email_addresses": "root@example.com"}, "alt_names", "ada@example.com", "root@example.com"),
        ({"permitted_uri_domains": "example.com"}, "uri_sans", "spiffe://example.com/a", "spiffe://a.org/example.com"),
        ({"excluded_uri_domains": "example.com"}, "uri_sans", "spiffe://example.org/a", "https://a.example.com:1/"),
    ],
)
async def test_a_name_outside_the_constraints_of_the_issuer_is_rejected(
    constraint: dict[str, str], parameter: str, inside: str, outside: str
) -> None:
    node = await pki({"allow_any_name": True, "require_cn": False, "allowed_uri_sans": "*"}, **constraint)
    await issued(node, "", **{parameter: inside})
    with pytest.raises(InvalidArgument, match="outside the name constraints"):
        await issued(node, "", **{parameter: outside})


async def test_the_constraints_of_a_parent_ca_apply_to_sign_verbatim() -> None:
    node = await pki(permitted_dns_domains="team.example.com")
    request = await node.ask("update", "pki/intermediate/generate/internal", {"common_name": "Sub", "key_type": "ec"})
    ca = await node.ask("update", "pki/root/sign-intermediate", {"csr": request["csr"]})
    imported = await node.ask("update", "pki/intermediate/set-signed", {"certificate": ca["certificate"]})
    outside = csr("CN=a", x509.SubjectAlternativeName([x509.DNSName("a.example.com")]))
    with pytest.raises(InvalidArgument, match="outside the name constraints"):
        await signed(node, f"issuer/{imported['imported_issuers'][0]}/sign-verbatim", outside)


async def test_sign_intermediate_can_enforce_the_not_after_behavior_and_add_key_usages() -> None:
    node = await pki(ttl="30m")
    ca = await signed(node, "root/sign-intermediate", csr("CN=Sub"), key_usage="DigitalSignature")
    assert extension_of(ca, x509.KeyUsage).digital_signature
    with pytest.raises(InvalidArgument, match="beyond the expiration of the CA"):
        await signed(node, "root/sign-intermediate", csr("CN=Sub"), enforce_leaf_not_after_behavior=True)


async def test_pss_uses_one_hash() -> None:
    node = await pki({**WEB, "use_pss": True, "signature_bits": 384}, key_type="rsa")
    verbatim = await signed(node, "sign-verbatim", csr("CN=a"), use_pss=True, signature_bits=384)
    for leaf in (await issued(node), verbatim):
        assert isinstance(leaf.signature_hash_algorithm, hashes.SHA384)
        assert isinstance(leaf.signature_algorithm_parameters, padding.PSS)
        assert isinstance(leaf.signature_algorithm_parameters.mgf._algorithm, hashes.SHA384)


async def test_an_issuer_selects_the_signature_algorithm_of_its_crls_and_ocsp_responses() -> None:
    node = await pki(key_type="rsa")
    root = parsed(await node.ask("read", "pki/cert/ca"))
    assert isinstance((await crl(node)).signature_hash_algorithm, hashes.SHA256)
    with pytest.raises(InvalidArgument, match="must be one of SHA256WithRSA"):
        await node.ask("patch", "pki/issuer/default", {"revocation_signature_algorithm": "ECDSAWithSHA384"})
    issuer = await node.ask("patch", "pki/issuer/default", {"revocation_signature_algorithm": "sha384withrsapss"})
    assert issuer["revocation_signature_algorithm"] == "SHA384WithRSAPSS"
    revocations, key = await crl(node), root.public_key()
    assert isinstance(key, rsa.RSAPublicKey)
    pss = padding.PSS(padding.MGF1(hashes.SHA384()), padding.PSS.DIGEST_LENGTH)
    key.verify(revocations.signature, revocations.tbs_certlist_bytes, pss, hashes.SHA384())
    request = ocsp.OCSPRequestBuilder().add_certificate(root, root, hashes.SHA256()).build().public_bytes(Encoding.DER)
    response = await node.core.handle(
        node.request("update", "pki/ocsp", {"request": base64.b64encode(request).decode()})
    )
    assert response.raw is not None
    assert isinstance(ocsp.load_der_ocsp_response(response.raw.body).signature_hash_algorithm, hashes.SHA384)


async def test_issuer_ref_in_the_body_cannot_select_another_issuer() -> None:
    node = await pki(issuer_name="first")
    await node.ask(
        "update", "pki/root/rotate/internal", {"common_name": "2", "key_type": "ec", "issuer_name": "second"}
    )
    await issued(node, issuer_ref="first", ttl="1h")
    with pytest.raises(InvalidArgument, match="issuer_ref differs"):
        await issued(node, issuer_ref="second", ttl="1h")


async def test_a_url_template_needs_only_the_variable_that_it_uses() -> None:
    node = await pki()
    await node.ask("update", "pki/config/cluster", {"path": "https://ca.example.com/v1/pki"})
    await node.ask("update", "pki/config/urls", {"enable_templating": True, "ocsp_servers": "{{cluster_path}}/ocsp"})
    (access,) = extension_of(await issued(node), x509.AuthorityInformationAccess)
    assert access.access_location.value == "https://ca.example.com/v1/pki/ocsp"
    await node.ask("update", "pki/config/urls", {"ocsp_servers": "{{cluster_aia_path}}/ocsp"})
    with pytest.raises(InvalidArgument, match="write aia_path"):
        await issued(node)


@pytest.mark.vault_mode(False)
async def test_a_new_role_orders_the_subject_as_vault_does_and_an_existing_role_keeps_its_dn() -> None:
    assert msgspec.msgpack.decode(msgspec.msgpack.encode({"format": 1}), type=Role).subject_order == "legacy"
    node = await pki({**WEB, **PLACE})
    assert (await issued(node)).subject.rfc4514_string() == f"CN=a.example.com,{VAULT_DN}"
    await node.ask("delete", "pki/roles/r")
    await node.ask("update", "pki/roles/r", {**WEB, **PLACE, "subject_order": "legacy", "serial_number_source": "json"})
    for operation in ("update", "patch"):
        await node.ask(operation, "pki/roles/r", {**WEB, **PLACE})
        leaf = await signed(node, "sign/r", csr("SN=7,CN=a.example.com"))
        assert leaf.subject.rfc4514_string() == f"CN=a.example.com,{LEGACY_DN}"
    await node.ask("patch", "pki/roles/r", {"subject_order": "vault"})
    assert (await issued(node)).subject.rfc4514_string() == f"CN=a.example.com,{VAULT_DN}"


@pytest.mark.parametrize(("order", "dn"), [("", VAULT_DN), ("legacy", LEGACY_DN)])
async def test_a_reissued_or_cross_signed_ca_keeps_its_dn(order: str, dn: str) -> None:
    node, other, subject = await pki(**PLACE, subject_order=order), await pki(), {"common_name": "Root", **PLACE}
    reissued = parsed(await node.ask("update", "pki/root/generate/existing", subject))
    request = await node.ask("update", "pki/intermediate/cross-sign", subject)
    cross_signed = await signed(other, "root/sign-intermediate", request["csr"], **subject)
    assert reissued.subject.rfc4514_string() == cross_signed.subject.rfc4514_string() == f"CN=Root,{dn}"


async def test_csr_and_request_values_are_merged() -> None:
    node = await pki({**WEB, "allowed_serial_numbers": "7"})
    leaf = await signed(node, "sign/r", csr("SN=7"), common_name="a.example.com")
    assert [attribute.value for attribute in leaf.subject] == ["a.example.com", "7"]
    with pytest.raises(InvalidArgument, match="serial_number contains"):
        await signed(node, "sign/r", csr("SN=8,CN=a.example.com"))
    await node.ask("patch", "pki/roles/r", {"serial_number_source": "json"})
    assert (await signed(node, "sign/r", csr("SN=8,CN=a.example.com"))).subject.rfc4514_string() == "CN=a.example.com"


async def test_an_underscore_needs_enforce_hostnames_off() -> None:
    node = await pki()
    with pytest.raises(InvalidArgument, match="not allowed by this role"):
        await issued(node, "a_b.example.com")
    await node.ask("patch", "pki/roles/r", {"enforce_hostnames": False})
    await issued(node, "a_b.example.com")


async def test_private_key_format_pem_is_the_default_structure() -> None:
    data = {"common_name": "a.example.com", "private_key_format": "pem"}
    assert "BEGIN EC PRIVATE KEY" in (await (await pki()).ask("update", "pki/issue/r", data))["private_key"]


@pytest.mark.parametrize("slash", ["/", "%2F"])
async def test_ocsp_by_get_works_wherever_the_base64_has_slashes(slash: str) -> None:
    node = await pki()
    root = parsed(await node.ask("read", "pki/cert/ca"))
    of_root = ocsp.OCSPRequestBuilder().add_certificate(root, root, hashes.SHA256()).build()
    texts = []
    for serial in (*((1 << bits) - 1 for bits in (143, 151, 159)), *(1 << bits | 63 for bits in (142, 150, 158))):
        request = ocsp.OCSPRequestBuilder().add_certificate_by_hash(
            of_root.issuer_name_hash, of_root.issuer_key_hash, serial, hashes.SHA256()
        )
        texts.append(base64.b64encode(request.build().public_bytes(Encoding.DER)).decode())
        path = path_of(f"/v1/pki/ocsp/{texts[-1].replace('/', slash)}".encode())
        response = await node.core.handle(node.request("read", path, token=""))
        assert response.raw is not None
        assert ocsp.load_der_ocsp_response(response.raw.body).serial_number == serial
    assert any("//" in text for text in texts)
    assert any(text.endswith("A/") for text in texts)


async def test_a_malformed_allowed_other_san_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="allowed_other_sans"):
        await pki({"allowed_other_sans": "1.2.3.4:me"})


NEVER_MATCH: list[dict[str, Any]] = [
    {"allowed_domains": "web-*.example.com", "allow_subdomains": True},
    {"allowed_domains": "*.example.com", "allow_subdomains": True},
    {"allowed_domains": "https://*.example.com", "allow_glob_domains": True},
    {"allowed_domains": "{{identity.entity.name}}", "allow_bare_domains": True},
    {"allowed_domains": "{{identity.entity.name}}", "allowed_domains_template": True},
    {"allowed_domains": "{{entity.name}}", "allowed_domains_template": True, "allow_bare_domains": True},
    {"allowed_uri_sans": "spiffe://{{identity.entity.name}}"},
    {"allowed_uri_sans": "spiffe://{{identity.entity.name", "allowed_uri_sans_template": True},
    {"allowed_user_ids": "{{identity.entity.name}}"},
]


@pytest.mark.parametrize("role", NEVER_MATCH)
async def test_a_pattern_that_can_never_match_is_reported_and_can_be_forbidden(
    role: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await pki(role)
    (warning,) = (await node.core.handle(node.request("update", "pki/roles/r", {"key_type": "ec", **role}))).warnings
    assert next(iter(role)) in warning
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(InvalidArgument, match=next(iter(role))):
        await node.ask("update", "pki/roles/new", role)
    await issued(node, "localhost")
    with pytest.raises(InvalidArgument, match="not allowed by this role"):
        await issued(node, "web-1.example.com")
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    assert [finding["path"] for finding in findings if finding["path"].startswith("pki/")] == ["pki/roles/r"]


@pytest.mark.parametrize(
    "role",
    [
        {"allowed_domains": "example.com,*.example.com", "allow_subdomains": True},
        {"allowed_domains": "*", "allow_any_name": True},
        {"allowed_domains": "*,*@example.com,*.*.svc", "allow_glob_domains": True},
        {"allowed_domains": "{{identity.entity.name}}.a", "allowed_domains_template": True, "allow_subdomains": True},
        {"allowed_other_sans": "*,1.2.3;utf8:*"},
    ],
)
async def test_common_patterns_of_vault_roles_are_accepted(
    role: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    await pki(role)


async def test_constraint_that_matches_no_host_is_permitted_with_a_warning_but_not_excluded() -> None:
    node = await pki()
    root = {"common_name": "second", "key_type": "ec"}
    path = "pki/root/generate/internal"
    response = await node.respond("update", path, root | {"permitted_uri_domains": "spiffe://example.com"})
    assert "permits no host" in str(response.warnings)
    with pytest.raises(InvalidArgument, match="without a scheme"):
        await node.respond("update", path, root | {"excluded_uri_domains": "spiffe://example.com"})
