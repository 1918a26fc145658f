"""A CA that is reissued or cross-signed keeps its subject byte for byte, whichever software first encoded it."""

from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.name import _ASN1Type
from support.node.core_node import CoreNode
from support.node.pki import parsed, pki

from holdfast.engines.pki import keys, x509_builder
from holdfast.engines.pki.managed import policy_issuance

NAMED = {"common_name": "Issuing CA", "organization": "Example", "country": "DE", "key_ref": "ca"}


def is_printable(name: x509.Name) -> bool:
    return b"\x13\x0aIssuing CA" in name.public_bytes()


def encode_as_release_0_3(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        x509_builder, "_string_type", lambda text: _ASN1Type.PrintableString if text == "DE" else _ASN1Type.UTF8String
    )


async def with_second_mount() -> CoreNode:
    node = await pki()
    await node.ask("update", "sys/mounts/other", {"type": "pki"})
    await node.ask("update", "other/keys/generate/internal", {"key_type": "ec", "key_name": "ca"})
    return node


async def sign(node: CoreNode, csr: str, **data: Any) -> x509.Certificate:
    named = {name: value for name, value in NAMED.items() if name != "key_ref"}
    return parsed(await node.ask("update", "pki/root/sign-intermediate", {"csr": csr, **named, **data}))


@pytest.mark.vault_mode(False)
@pytest.mark.parametrize("old", [False, True], ids=["vault", "0.3"])
async def test_a_reissued_or_cross_signed_root_keeps_its_subject(old: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await with_second_mount()
    with monkeypatch.context() as release:
        if old:
            encode_as_release_0_3(release)
        first = parsed(await node.ask("update", "other/root/generate/existing", NAMED)).subject
    assert is_printable(first) != old
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    csr = (await node.ask("update", "other/intermediate/cross-sign", NAMED))["csr"]
    for certificate in (
        parsed(await node.ask("update", "other/root/generate/existing", NAMED)),
        await sign(node, csr),
        await sign(node, csr, use_csr_values=True),
    ):
        assert certificate.subject.public_bytes() == first.public_bytes()
    rotated = await node.ask("update", "other/root/generate/internal", {**NAMED, "key_type": "ec"})
    assert is_printable(parsed(rotated).subject)


@pytest.mark.parametrize("old", [False, True], ids=["vault", "0.3"])
async def test_a_renewed_intermediate_keeps_its_subject(old: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await pki()
    builder = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string("CN=Issuing CA"))
    csr = builder.sign(keys.generate("ec", 256), hashes.SHA256()).public_bytes(Encoding.PEM).decode()
    with monkeypatch.context() as release:
        if old:
            encode_as_release_0_3(release)
        first = (await sign(node, csr)).subject
    assert is_printable(first) != old
    assert (await sign(node, csr)).subject.public_bytes() == first.public_bytes()


async def test_a_ca_name_that_the_parent_forbids_as_a_host_name_is_not_an_alternative_name() -> None:
    node = await pki(permitted_dns_domains="example.com")
    csr = (await node.ask("update", "pki/intermediate/generate/internal", {"key_type": "ec"}))["csr"]
    for name, is_listed in (("Issuing", False), ("ca.example.com", True)):
        oids = [extension.oid for extension in (await sign(node, csr, common_name=name)).extensions]
        assert (x509.SubjectAlternativeName.oid in oids) == is_listed


def test_the_order_of_names_and_usages_does_not_stop_the_renewal_of_a_managed_certificate() -> None:
    private = keys.new_key("ec", 256)

    def grants(dns: tuple[str, ...], purposes: tuple[str, ...]) -> object:
        plan = x509_builder.CertificateTemplate(
            public=keys.public_of(private), serial=1, names=x509_builder.SubjectAltNames(dns=dns), purposes=purposes
        )
        der = x509_builder.sign(plan, x509_builder.SigningCa(), keys.load(private))
        return policy_issuance._grants(x509.load_der_x509_certificate(der))

    assert grants(("b", "a"), ("1.2.4", "1.2.3")) == grants(("a", "b"), ("1.2.3", "1.2.4"))
    assert grants(("b", "a"), ()) != grants(("a", "c"), ())
