"""Managed PKI certificates are renewed before expiry and purged after their retention period."""

from typing import Any

import msgspec
import pytest
from cryptography import x509
from support.node.core_node import CoreNode
from support.node.pki import WEB, pki, work

from holdfast.engines.pki.managed import store
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

DAY_S = 86_400
POLICY = {"subject": "CN=a.example.com", "key_type": "ec", "months": 12}


async def kept(node: CoreNode) -> tuple[int, x509.Certificate, str]:
    found = await node.ask("read", "pki/managed/certificates/web/latest")
    return found["version"], x509.load_pem_x509_certificate(found["certificate"].encode()), found["renewal_error"]


async def test_certificate_is_renewed_before_expiry_with_new_key() -> None:
    node = await pki()
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "issuer": "r", "renewed_days_before": 30})
    _, first, _ = await kept(node)
    node.time += 330 * DAY_S
    await work(node)
    assert (await kept(node))[:2] == (1, first)
    node.time += 10 * DAY_S
    await work(node)
    number, second, _ = await kept(node)
    assert (number, second.subject, second.issuer) == (2, first.subject, first.issuer)
    assert second.not_valid_after_utc > first.not_valid_after_utc
    assert second.public_key() != first.public_key()


async def test_renewal_reuses_key_when_policy_requires() -> None:
    node = await pki()
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "reuse_key": True})
    _, first, _ = await kept(node)
    node.time += 300 * DAY_S  # four fifths of its lifetime have passed
    await work(node)
    number, second, _ = await kept(node)
    assert (number, second.public_key()) == (2, first.public_key())


@pytest.mark.parametrize("is_scheduled", [False, True])
@pytest.mark.parametrize(("change", "bits"), [({"key_bits": 384}, 384), ({"key_type": "rsa"}, 2048)])
async def test_key_of_another_type_is_not_reused(change: dict[str, Any], bits: int, is_scheduled: bool) -> None:
    node = await pki()
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "reuse_key": True})
    await node.ask("update", f"pki/managed/{'policies' if is_scheduled else 'certificates'}/web", change)
    if is_scheduled:
        node.time += 300 * DAY_S
        await work(node)
    number, second, _ = await kept(node)
    assert (number, second.public_key().key_size) == (2, bits)
    assert (await node.ask("read", "pki/managed/keys/web/latest"))["key_bits"] == bits
    await node.ask("update", "pki/managed/certificates/web", {})
    assert (await kept(node))[1].public_key() == second.public_key()


async def test_failed_renewal_is_reported_and_retried() -> None:
    node = await pki()
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "issuer": "r"})
    role = await node.ask("read", "pki/roles/r")
    await node.ask("delete", "pki/roles/r")
    node.time += 300 * DAY_S
    await work(node)
    number, _, failed = await kept(node)
    assert number == 1
    assert "a PKI role that does not exist" in failed
    await node.ask("update", "pki/roles/r", role)
    await work(node)
    assert (await kept(node))[0] == 1
    node.time += 3600
    await work(node)
    number, _, failed = await kept(node)
    assert (number, failed) == (2, "")


async def test_deleted_certificate_and_keys_are_purged_after_retention() -> None:
    node = await pki()
    records = len(node.consensus.records)
    await node.ask("update", "pki/managed/certificates/web", POLICY)
    await node.ask("delete", "pki/managed/certificates/web")
    with pytest.raises(NotFound):
        await kept(node)
    await work(node)
    assert await node.ask("read", "pki/managed/deleted/web")
    node.time += 90 * DAY_S
    await work(node)
    assert len(node.consensus.records) == records + 3  # the backfill's cursor, the CRL floor and the heartbeat


async def test_non_exportable_key_cannot_be_read() -> None:
    node = await pki()
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "exportable": False})
    with pytest.raises(FailedPrecondition, match="not exportable"):
        await node.ask("read", "pki/managed/private/web/latest")


async def test_key_stays_non_exportable_after_policy_change() -> None:
    node = await pki()
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "exportable": False, "reuse_key": True})
    await node.ask("update", "pki/managed/policies/web", {"exportable": True})
    await node.ask("update", "pki/managed/certificates/web")
    node.time += 300 * DAY_S
    await work(node)
    for version in (1, 2, 3):
        with pytest.raises(FailedPrecondition, match="not exportable"):
            await node.ask("read", f"pki/managed/private/web/{version}")
    await node.ask("update", "pki/managed/certificates/web", {"reuse_key": False})
    assert await node.ask("read", "pki/managed/private/web/4")


@pytest.mark.parametrize(
    "subject", ["www.example.com", "CN=a, X=b", "CN=" + "a" * 65, "C=Germany"], ids=["bare", "odd", "long", "country"]
)
async def test_invalid_subject_is_rejected(subject: str) -> None:
    node = await pki()
    with pytest.raises(InvalidArgument):
        await node.ask("update", "pki/managed/certificates/web", {**POLICY, "subject": subject})


async def test_a_subject_may_hold_commas_and_spaces() -> None:
    node = await pki()
    subject = r"CN=a.example.com, O=Example\, Inc., C=DE"
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "subject": subject})
    _, found, _ = await kept(node)
    assert found.subject.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME)[0].value == "Example, Inc."


async def test_renewal_requires_permission_to_issue_by_role() -> None:
    node = await pki()
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "issuer": "r"})
    await node.ask("update", "pki/managed/certificates/own", POLICY)
    bundle = (await node.ask("read", "pki/managed/private/own/latest"))["value"]
    await node.ask("update", "pki/managed/import/same", {"bundle": bundle, "issuer": "r", "reuse_key": True})
    rules = 'path "pki/managed/*" { capabilities = ["create", "read", "update"] }'
    await node.ask("update", "sys/policies/acl/keeper", {"policy": rules})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": ["keeper"]}))
    assert made.auth is not None
    token = made.auth["client_token"]
    for path, data in (
        ("policies/web", {"subject": "CN=other.example.com"}),
        ("policies/own", {"issuer": "r"}),
        ("import/new", {"bundle": bundle, "issuer": "r"}),
        ("import/same", {"bundle": bundle, "issuer": "r"}),  # the policy is unchanged, but the key is the caller's
        ("import/web", {"bundle": bundle, "subject": "CN=other.example.com", "issuer": "r"}),
    ):
        with pytest.raises(PermissionDenied):
            await node.ask("update", f"pki/managed/{path}", data, token=token)
    await node.ask("update", "pki/managed/import/new", {"bundle": bundle}, token=token)


async def officer(node: CoreNode) -> str:
    """Return a token that manages certificates and may issue with the role `r` only."""
    rules = """path "pki/managed/*" { capabilities = ["create", "read", "update", "delete"] }
    path "pki/issue/r" { capabilities = ["update"] }"""
    await node.ask("update", "sys/policies/acl/officer", {"policy": rules})
    return str((await node.auth("auth/token/create", {"policies": ["officer"]}))["client_token"])


def store_as_released(monkeypatch: pytest.MonkeyPatch) -> None:
    """Store records as 0.2.0 does: without the authorized role."""
    save = store.save
    monkeypatch.setattr(store, "save", lambda *args: save(*args[:3], msgspec.structs.replace(args[3], role="")))


@pytest.mark.parametrize("released", [False, True])
@pytest.mark.parametrize("change", ["delete", "remap"])
async def test_issuer_change_does_not_switch_renewal_role(
    monkeypatch: pytest.MonkeyPatch, change: str, released: bool
) -> None:
    if released:
        store_as_released(monkeypatch)
    node = await pki()
    token, policy = await officer(node), {**POLICY, "subject": "CN=admin.other.example"}
    await node.ask("update", "pki/roles/any", {"allow_any_name": True, "key_type": "ec"})
    await node.ask("update", "pki/managed/certificates/own", {**policy, "renewed_at_percent": 0})
    bundle = (await node.ask("read", "pki/managed/private/own/latest"))["value"]
    await node.ask("update", "pki/managed/issuers/any", {"role": "r"}, token=token)
    await node.ask("update", "pki/managed/import/web", {**policy, "bundle": bundle, "issuer": "any"}, token=token)
    if change == "delete":
        await node.ask("delete", "pki/managed/issuers/any", token=token)
    else:
        await node.ask("update", "pki/managed/issuers/any", {"role": "any"})
    await node.ask("update", "pki/managed/policies/web", token=token)  # authorizes nothing
    signed = await node.ask("list", "pki/certs")
    node.time += 300 * DAY_S
    await work(node)
    number, _, failed = await kept(node)
    assert number == 1
    assert "write the certificate's policy again" in failed
    assert await node.ask("list", "pki/certs") == signed

    monkeypatch.undo()
    await node.ask("update", "pki/managed/policies/web")
    await work(node)
    found = await node.ask("read", "pki/managed/certificates/web/latest")
    assert (found["version"], found["renewal_role"]) == (2, "any")


@pytest.mark.parametrize(
    ("difference", "version"),
    [
        ({}, 2),
        ({"code_signing_flag": True}, 1),
        ({"max_ttl": "365d"}, 1),
        ({"ou": "admins"}, 1),
        ({"issuer_ref": "b"}, 1),
    ],
    ids=["none", "usage", "lifetime", "subject", "ca"],
)
async def test_a_released_record_is_renewed_only_with_an_equivalent_certificate(
    monkeypatch: pytest.MonkeyPatch, difference: dict[str, Any], version: int
) -> None:
    store_as_released(monkeypatch)
    role = {**WEB, "max_ttl": "90d"}
    node = await pki(role)
    second = {"common_name": "Root", "key_type": "ec", "ttl": "87600h", "issuer_name": "b"}
    await node.ask("update", "pki/root/generate/internal", second)
    await node.ask("update", "pki/roles/other", role | difference)
    await node.ask("update", "pki/managed/issuers/other", {"role": "r"})
    await node.ask("update", "pki/managed/certificates/web", {**POLICY, "issuer": "other"})
    await node.ask("delete", "pki/managed/issuers/other")
    node.time += 80 * DAY_S
    await work(node)
    assert (await kept(node))[0] == version
