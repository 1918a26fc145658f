"""Damaged CSRs and CAs cause no internal error, and no encoding gets a name past a role."""

import random
from collections import Counter

import pytest
from cryptography import x509
from support.inputs.foreign_x509 import HOST, KEY_PEM, Encoder, FixedEncoder, sequence, sign
from support.node.pki import WEB, parsed, pki

from holdfast.common.certificates import asn1
from holdfast.common.certificates.x509_normalization import normalize_csr
from holdfast.engines.pki import x509_builder
from holdfast.engines.pki.encoding import pem
from holdfast.proto.errors import FailedPrecondition, InvalidArgument


def damage(value, draw):
    """Change one nested value, and keep the lengths around it right."""
    tag = value[0]
    try:
        parts = asn1.split(value, tag)
    except ValueError:
        parts = []
    if parts and draw.random() < 0.9:
        (index,) = draw.choices(range(len(parts)), weights=[len(part) for part in parts])
        parts[index] = damage(parts[index], draw)
        return asn1.join(tag, *parts)
    at = draw.randrange(len(value))
    retagged = bytes((draw.randrange(31),)) + value[1:]
    return draw.choice((b"", value * 2, asn1.join(tag), retagged, value[:at] + draw.randbytes(1) + value[at + 1 :]))


def damage_and_sign(der, seed):
    body, algorithm, _ = asn1.split(der)
    return sign(damage(body, random.Random(seed)), algorithm)


def request(der):
    return {"csr": pem(der, "CERTIFICATE REQUEST"), "ttl": "1h"}


async def attempt(node, path, data):
    try:
        return await node.ask("update", path, data)
    except InvalidArgument, FailedPrecondition:
        return None


@pytest.mark.parametrize("count", [200, pytest.param(3000, marks=[pytest.mark.slow, pytest.mark.exhaustive])])
async def test_damaged_csr_is_rejected_or_gets_only_allowed_names(count):
    node = await pki()
    hosts = (HOST, HOST, HOST, "other.test", f"other.test\0.{HOST}")
    verdicts = Counter()
    for seed in range(count):
        data = request(damage_and_sign(Encoder(seed).csr(hosts[seed % 5], hosts[seed // 5 % 5]), seed))
        if verbatim := await attempt(node, "pki/sign-verbatim", data):
            assert len(parsed(verbatim).extensions) > 0
        signed = await attempt(node, "pki/sign/r", data)
        verdicts[signed is not None] += 1
        if signed:
            certificate = parsed(signed)
            alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            for name in (*certificate.subject, *alternatives):
                assert name.value.lower().endswith(".example.com"), seed
                assert name.value.isprintable(), seed
    assert min(verdicts[True], verdicts[False]) > count / 50


@pytest.mark.parametrize("count", [80, pytest.param(1000, marks=[pytest.mark.slow, pytest.mark.exhaustive])])
async def test_damaged_ca_is_rejected_or_can_be_read(count):
    node = await pki()
    imported = 0
    for seed in range(count):
        await node.ask("delete", "pki/root")
        ca = pem(damage_and_sign(Encoder(seed).ca(), seed))
        if await attempt(node, "pki/config/ca", {"pem_bundle": KEY_PEM + ca}):
            imported += 1
            (issuer,) = (await node.ask("list", "pki/issuers"))["keys"]
            assert (await node.ask("read", f"pki/issuer/{issuer}"))["certificate"].strip() == ca
            await attempt(node, "pki/issue/r", {"common_name": HOST})
    assert count / 20 < imported < count


async def test_signature_of_normalized_csr_is_not_accepted_for_original():
    node = await pki()
    original = next(der for seed in range(20) if len(normalize_csr(der := Encoder(seed).csr())) < len(der) - 2)
    _, algorithm, signature = asn1.split(sign(asn1.split(normalize_csr(original))[0]))
    forged = asn1.join(asn1.SEQUENCE, asn1.split(original)[0], algorithm, signature)
    assert await node.ask("update", "pki/sign/r", request(original))
    with pytest.raises(InvalidArgument, match="signature"):
        await node.ask("update", "pki/sign/r", request(forged))


async def test_name_that_changes_during_encoding_is_not_issued(monkeypatch):
    node = await pki(WEB)
    monkeypatch.setattr(x509_builder, "name_of", lambda _: x509.Name.from_rfc4514_string("CN=other.test"))
    with pytest.raises(InvalidArgument, match="cannot be encoded"):
        await node.ask("update", "pki/issue/r", {"common_name": HOST})


async def test_csr_that_is_costly_to_normalize_is_rejected():
    node = await pki()
    version, name, *rest = asn1.split(asn1.split(FixedEncoder().csr())[0])
    padded = sequence(asn1.join(asn1.SET) * 7000, *asn1.split(name))
    with pytest.raises(InvalidArgument, match="malformed"):
        await node.ask("update", "pki/sign/r", request(sign(sequence(version, padded, *rest))))
