"""The comparison of releases accepts additions, random values and declared corrections, and nothing else."""

import base64
import re
import uuid
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12
from support.inputs.client_certificates import Authority
from support.release_comparison.fields import HAS_PRIVATE_KEY, flatten
from support.release_comparison.judge import Finding, Outcome, find_undeclared

from holdfast.client.upgrade.corrections import PACKAGES, load_corrections
from holdfast.client.upgrade.corrections.declaration import Correction, Difference

CA = Authority()
ANY_FIELD = Difference(request="GET a", field=".*")


def outcome(status: int = 200, **data: Any) -> Outcome:
    return Outcome(request="GET a", fields=flatten({"status": status, "data": data}))


def judge(older: list[Outcome], newer: list[Outcome], *declared: Difference, wider_access: str = "") -> list[Finding]:
    correction = Correction(
        area="a", change="b", action="", reason="safety", wider_access=wider_access, check="c", differences=declared
    )
    return find_undeclared([{"0": one} for one in older], [{"0": one} for one in newer], [correction], vault_mode=False)


def test_new_field_is_accepted() -> None:
    assert not judge([outcome(a={})], [outcome(a={"b": 1}, c=[{"d": 2}], public_key="a")])


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (outcome(a=1), outcome()),
        (outcome(a=1), outcome(a=True)),
        (outcome(a=None), outcome(a={})),
        (outcome(a=[1, 2]), outcome(a=[2, 1])),
        (outcome(a=[{"b": 1}]), outcome(a=[{"b": 1}, {"b": 2}])),
        (outcome(a="2026-01-01T00:00:00Z"), outcome(a="2026-01-01T00:00:10Z")),
        (outcome(a=str(uuid.uuid4())), outcome(a=str(uuid.uuid4()))),
        (outcome(ttl=60), outcome(ttl=30)),
        (outcome(exp=60), outcome(exp=30)),
        (outcome(200), outcome(204)),
        (outcome(200), outcome(403)),
    ],
)
def test_change_needs_a_declaration(before: Outcome, after: Outcome) -> None:
    assert judge([before, before], [after])
    assert not judge([before, before], [after], ANY_FIELD)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (outcome(403), outcome(200)),
        (outcome(403), outcome(404)),
        (outcome(400), outcome(204)),
        (outcome(), outcome(bundle=CA.held.key_pem)),
        (outcome(own=CA.held.key_pem), outcome(own=CA.held.key_pem, signer=CA.held.key_pem)),
        (outcome(), Outcome(request="GET a", fields=flatten({"status": 200, "warnings": [CA.held.key_pem]}))),
        (outcome(), outcome(password="a")),
        (outcome(), outcome(key="a")),
        (outcome(expire_time="2026-01-01T00:00:00Z"), outcome(expire_time="2027-01-01T00:00:00Z")),
        (outcome(expire_time="2026-01-01T00:00:00Z"), outcome(expire_time=None)),
        (outcome(), outcome(identity_policies=["admin"])),
        (outcome(bound_cidrs=["127.0.0.1"]), outcome()),
        (outcome(capabilities=["deny"]), outcome(capabilities=["read"])),
        (outcome(ttl=30), outcome(ttl=60)),
        (outcome(num_uses=3), outcome(num_uses=0)),
        (outcome(exportable=False), outcome(exportable=True)),
    ],
)
def test_wider_access_needs_its_own_statement(before: Outcome, after: Outcome) -> None:
    assert judge([before], [after], ANY_FIELD)
    assert not judge([before], [after], ANY_FIELD, wider_access="The caller can read")


def certificate(*extensions: x509.ExtensionType) -> Outcome:
    name = x509.Name.from_rfc4514_string("CN=web")
    day = datetime(2026, 1, 1, tzinfo=UTC)
    builder = x509.CertificateBuilder(name, name, CA.held.key.public_key(), x509.random_serial_number(), day, day)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return outcome(a=builder.sign(CA.held.key, SHA256()).public_bytes(Encoding.PEM).decode())


@pytest.mark.parametrize(
    "restriction",
    [
        x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH]),
        x509.NameConstraints([x509.DNSName("example.com")], None),
    ],
)
def test_losing_a_restricting_extension_is_wider_access_but_gaining_one_is_not(restriction: x509.ExtensionType) -> None:
    restricted = [certificate(restriction), certificate(restriction)]
    unrestricted = [certificate(), certificate()]
    lost = {finding.field for finding in judge(restricted, unrestricted, ANY_FIELD)}
    assert lost == {"data.a.x509.extensions", f"data.a.x509.{restriction.oid.dotted_string}"}
    assert not judge(unrestricted, restricted, ANY_FIELD)


def test_gaining_alternative_names_is_wider_access() -> None:
    named = certificate(x509.SubjectAlternativeName([x509.DNSName("example.com")]))
    assert judge([certificate(), certificate()], [named], ANY_FIELD)


@pytest.mark.parametrize(
    "other", [{"request": "GET"}, {"field": "data"}, {"before": "2"}, {"after": "1"}, {"vault_mode": True}]
)
def test_declaration_accepts_only_what_it_describes(other: dict[str, Any]) -> None:
    declared = Difference(request="GET a", field="data.a", before="1", after="2", vault_mode=False)
    assert not judge([outcome(a=1)], [outcome(a=2)], declared)
    assert judge([outcome(a=1)], [outcome(a=2)], replace(declared, **other))


def test_new_route_is_accepted_unless_it_widens_access() -> None:
    unknown = replace(outcome(404), is_unknown_route=True)
    assert not judge([unknown], [outcome(a=1)])
    assert judge([unknown], [outcome(a=CA.held.key_pem)])
    assert judge([unknown], [replace(outcome(a=1), is_root=False)])


def test_random_value_must_keep_its_form() -> None:
    older = [outcome(a="vault:v1:AA"), outcome(a="vault:v1:BB")]
    assert not judge(older, [outcome(a="vault:v1:CC")])
    assert all(judge(older, [outcome(a=value)]) for value in ("vault:v2:CC", "", None))


def test_random_value_must_not_become_much_shorter() -> None:
    older = [outcome(a="A" * 20), outcome(a="B" * 20)]
    assert not judge(older, [outcome(a="C" * 19)])
    assert judge(older, [outcome(a="C" * 8)])


def sign_jwt(expiry: int) -> str:
    return jwt.encode({"exp": expiry}, jwt.Key.load(uuid.uuid4().hex, "HS256"))


def sign_ssh_certificate(expiry: int) -> str:
    builder = serialization.SSHCertificateBuilder().public_key(CA.held.key.public_key())
    builder = builder.type(serialization.SSHCertificateType.USER).valid_principals([b"web"])
    return builder.valid_after(0).valid_before(expiry).sign(CA.held.key).public_bytes().decode() + "\n"


@pytest.mark.parametrize("sign", [sign_jwt, sign_ssh_certificate])
def test_later_expiry_inside_a_signed_credential_is_wider_access(sign: Callable[[int], str]) -> None:
    older = [outcome(a=sign(60)), outcome(a=sign(60))]
    assert not judge(older, [outcome(a=sign(60))])
    assert judge(older, [outcome(a=sign(600))], ANY_FIELD)


def test_values_under_random_keys_are_compared() -> None:
    def listing(*names: str) -> Outcome:
        return outcome(key_info={str(uuid.uuid4()): {"name": name} for name in names})

    assert not judge([listing("a", "b")], [listing("b", "a")])
    assert judge([listing("a", "b")], [listing("a", "c")])


def test_only_batch_results_must_keep_the_order_of_their_objects() -> None:
    items = [{"id": "a" * 32}, {"id": "b"}]
    assert not judge([outcome(aliases=items)], [outcome(aliases=items[::-1])])
    assert judge([outcome(batch_results=items)], [outcome(batch_results=items[::-1])])


@pytest.mark.parametrize("is_pem", [True, False])
def test_content_of_a_random_certificate_is_compared(is_pem: bool) -> None:
    pems = [CA.issue(name).pem for name in ("web", "web", "db")]
    first, second, third = (outcome(a=pem if is_pem else "".join(pem.splitlines()[1:-1])) for pem in pems)
    assert [finding.field for finding in judge([first, second], [third])] == ["data.a.x509.subject"]


def test_private_key_is_recognized_in_binary_formats() -> None:
    def has_key(content: bytes) -> bool:
        return flatten({"value": base64.b64encode(content).decode()})[HAS_PRIVATE_KEY][0]

    held = CA.held
    assert has_key(held.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()))
    assert has_key(pkcs12.serialize_key_and_certificates(None, held.key, held.certificate, None, NoEncryption()))
    assert not has_key(pkcs12.serialize_key_and_certificates(None, None, held.certificate, None, NoEncryption()))


def test_another_run_replaces_a_timeout() -> None:
    older = [outcome(a=1)] * 3
    assert judge(older, [outcome(503)])
    assert not judge(older, [outcome(503), outcome(a=1)])
    assert not judge(older, [outcome(503), outcome(a=2)], replace(ANY_FIELD, after="2"))


@pytest.mark.parametrize(("is_write", "labels"), [(True, ["0"]), (False, ["0", "1"])])
def test_only_a_write_that_one_release_rejects_ends_the_sequence(is_write: bool, labels: list[str]) -> None:
    older = {"0": replace(outcome(200), is_write=is_write), "1": outcome(a=1)}
    newer = {"0": outcome(400), "1": outcome(a=2)}
    assert [finding.label for finding in find_undeclared([older], [newer], (), vault_mode=False)] == labels


@pytest.mark.parametrize("release", PACKAGES)
def test_declared_differences_name_their_requests_and_fields(release: str) -> None:
    for correction in load_corrections(release):
        for difference in correction.differences:
            assert not any(re.fullmatch(difference.request, f"{verb} other") for verb in ("GET", "POST")), correction
            assert not re.fullmatch(difference.field, "other"), correction
