"""A revocation reaches the CRL and the OCSP responses of the CA that signed it, or the response says why not."""

import asyncio

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.ocsp import OCSPCertStatus, OCSPResponseStatus
from support.ca_histories.material import DAY_S, Party, name_of
from support.ca_histories.verifiers import REVOKED, VALID, query_ocsp, verify
from support.node.attention import edit_mount
from support.node.pki import crl, crl_number, empty_pki, import_ca, issued, pki, run_periodic_work

from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.engines.pki import records
from holdfast.engines.pki.issuers import hierarchy, reconciliation
from holdfast.engines.pki.revocation import crl_encoding, ledger
from holdfast.proto.errors import HoldfastError, InvalidArgument


async def node_and_ca():
    node = await empty_pki()
    ca = Party(name_of("Root"), node.time)
    await import_ca(node, ca.bundle)
    return node, ca


async def revoke(node, leaf, **data):
    return await node.respond("update", "pki/revoke", {"certificate": leaf.pem, **data})


async def verdict(node, signed, issuer="issuer/default"):
    """Return OpenSSL's verdict with the CRL, and check that OCSP agrees."""
    root = signed.signer.root
    result = verify(signed.pem, [root.pem], node.time, crls=[await crl(node, f"{issuer}/crl/der")])
    response = await query_ocsp(node, signed.certificate, root.certificate)
    assert (response.certificate_status is OCSPCertStatus.REVOKED) == (result == REVOKED), result
    return result


async def test_revoked_issuer_with_its_parents_name_is_published():
    node, root = await node_and_ca()
    link = root.sign(root.child("Root"))
    response = await node.respond("update", f"pki/{await import_ca(node, link.pem)}/revoke")
    assert await verdict(node, link) == REVOKED
    assert not response.warnings


async def test_revoked_issuer_is_published_when_its_parent_arrives():
    node = await empty_pki()
    root = Party(name_of("Root"), node.time)
    issuing = root.sign(root.child("Issuing"))
    response = await node.respond("update", f"pki/{await import_ca(node, issuing.pem)}/revoke")
    assert "no issuer of this mount signed it" in response.warnings[0]
    node.time += 5 * DAY_S
    await import_ca(node, root.bundle)
    assert await verdict(node, issuing) == REVOKED
    assert len(await crl(node, "crl/delta")) == 1


@pytest.mark.parametrize(
    ("path", "data", "warning"),
    [("config/crl", {"disable": True}, "CRLs are disabled"), ("issuer/default", {"usage": "read-only"}, "crl-signing")],
)
async def test_revocation_without_a_crl_has_a_warning(path, data, warning):
    node, ca = await node_and_ca()
    await node.ask("update", f"pki/{path}", data)
    assert warning in (await revoke(node, ca.issue())).warnings[0]


async def test_equal_serial_numbers_of_two_cas_are_separate():
    node, first = await node_and_ca()
    second = first.child("Root")
    issuer = await import_ca(node, second.bundle)
    await revoke(node, first.issue(0x1001))
    leaf = second.issue(0x1001)
    assert await verdict(node, leaf, issuer) == VALID
    await revoke(node, leaf)
    assert await verdict(node, leaf, issuer) == REVOKED
    with pytest.raises(InvalidArgument, match="several CAs"):
        await node.ask("update", "pki/revoke", {"serial_number": leaf.serial})


async def test_first_certificate_of_a_bundle_is_revoked():
    node, ca = await node_and_ca()
    leaf = ca.issue()
    await node.ask("update", "pki/revoke", {"certificate": ca.child("client").key_pem + leaf.pem + ca.root.pem})
    assert await verdict(node, leaf) == REVOKED


async def test_foreign_certificate_does_not_revoke_ours():
    node, ca = await node_and_ca()
    with pytest.raises(InvalidArgument, match="not found"):
        await revoke(node, ca.child("Root").issue((await issued(node)).serial_number))
    assert len(await crl(node)) == 0


async def test_revocation_imported_without_its_ca_is_reported_until_the_ca_arrives():
    node, default = await node_and_ca()
    leaf = default.child("Deleted").issue()
    record = records.Certificate(
        certificate=leaf.certificate.public_bytes(Encoding.DER),
        issuer_id="",
        authority=hierarchy.describe(default.root.certificate.public_bytes(Encoding.DER)).authority,
        expires=int(node.time) + DAY_S,
        revoked=int(node.time),
    )
    async with edit_mount(node, "pki/") as view:
        await ledger.publish(view, record, node.runtime.now())

    async def count_findings():
        await run_periodic_work(node)
        async with edit_mount(node, "pki/") as view:
            return len([finding async for finding in reconciliation.diagnose(view, node.runtime.now())])

    assert await count_findings() == 1
    assert (await revoke(node, leaf)).warnings
    issuer = await import_ca(node, leaf.signer.bundle)
    assert await count_findings() == 0
    assert await verdict(node, leaf, issuer) == REVOKED


@pytest.mark.parametrize("prefix", ["", "unified-"])
async def test_reason_is_in_the_crl_and_the_ocsp_response(prefix):
    node, ca = await node_and_ca()
    leaf = ca.issue()
    await revoke(node, leaf, reason="key_compromise")
    assert "keeps the reason" in (await revoke(node, leaf, reason="superseded")).warnings[0]
    (entry,) = await crl(node, f"{prefix}crl")
    assert entry.extensions[0].value.reason is x509.ReasonFlags.key_compromise
    response = await query_ocsp(node, leaf.certificate, ca.root.certificate, f"pki/{prefix}ocsp")
    assert response.revocation_reason is x509.ReasonFlags.key_compromise


async def test_ocsp_agrees_with_the_crl_after_each_kind_of_tidy():
    node, ca = await node_and_ca()
    leaf = ca.issue(days=1)
    await revoke(node, leaf)
    node.time += 5 * DAY_S
    for stage, status in (("tidy_cert_store", OCSPCertStatus.REVOKED), ("tidy_revoked_certs", OCSPCertStatus.GOOD)):
        await node.ask("update", "pki/tidy", {stage: True})
        await run_periodic_work(node)
        assert (await query_ocsp(node, leaf.certificate, ca.root.certificate)).certificate_status is status
        assert len(await crl(node)) == (status is OCSPCertStatus.REVOKED)


async def test_stored_future_time_dates_no_crl_ahead():
    node, ca = await node_and_ca()
    leaf = ca.issue()
    node.time += DAY_S
    await revoke(node, leaf)
    await node.ask("update", "pki/config/crl", {"expiry": "48h"})
    await run_periodic_work(node)
    node.time -= DAY_S
    assert [await verdict(node, ca.issue()), await verdict(node, leaf)] == [VALID, REVOKED]
    assert (await crl(node))[0].revocation_date_utc <= node.runtime.now()
    await node.ask("read", "pki/crl/rotate")
    await run_periodic_work(node)
    node.time += 60
    repaired = await crl(node)
    node.time += 60
    assert await crl(node) == repaired


async def test_rotated_crl_has_its_whole_lifetime():
    node, _ = await node_and_ca()
    await node.ask("update", "pki/config/crl", {"auto_rebuild": True})
    await run_periodic_work(node)
    for _ in range(3):
        node.time += DAY_S
        await node.ask("read", "pki/crl/rotate")
        assert (await crl(node)).next_update_utc.timestamp() == node.time + 3 * DAY_S


async def read_revoked_list(node):
    return (await node.ask("list", "pki/certs/revoked"))["keys"]


@pytest.mark.parametrize("read", [crl, read_revoked_list])
async def test_revocations_are_read_once_while_certificates_are_revoked(monkeypatch, read):
    monkeypatch.setattr(ledger, "PAGE_SIZE", 2)
    node, ca = await node_and_ca()
    for _ in range(3):
        await revoke(node, ca.issue())
    read_page = ledger.read_page

    async def revoke_and_read(view, authority, summary, number):
        if number == 1:  # only a CRL reads a full page
            await revoke(node, ca.issue())
        return await read_page(view, authority, summary, number)

    monkeypatch.setattr(ledger, "read_page", revoke_and_read)
    assert [len(await read(node)) for _ in range(2)] == ([3, 4] if read is crl else [4, 4])


@pytest.mark.parametrize(("key_type", "algorithm"), [("rsa", ""), ("rsa", "SHA384WithRSAPSS"), ("ed25519", "")])
async def test_crl_with_entries_verifies_for_each_kind_of_signature(key_type, algorithm):
    node = await pki(key_type=key_type)
    await node.ask("patch", "pki/issuer/default", {"revocation_signature_algorithm": algorithm})
    leaf = await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"})
    await node.ask("update", "pki/revoke", {"serial_number": leaf["serial_number"]})
    assert verify(leaf["certificate"], leaf["ca_chain"], node.time, crls=[await crl(node)]) == REVOKED


async def test_entries_keep_boundary_serial_numbers_and_dates():
    node, ca = await node_and_ca()
    node.time = 2_524_607_998  # two seconds before 2050, where the encoding of dates changes
    expected = []
    for serial in (127, 128, 256, 2**159 - 1):
        await revoke(node, ca.issue(serial, days=20_000))
        expected.append((serial, node.runtime.now()))
        node.time += 1
    assert [(entry.serial_number, entry.revocation_date_utc) for entry in await crl(node)] == expected


async def node_with_entries(count):
    node, ca = await node_and_ca()
    authority = hierarchy.describe(ca.root.certificate.public_bytes(Encoding.DER)).authority
    now = int(node.time)
    for number, first in enumerate(range(1, count, ledger.PAGE_SIZE), 1):
        entries = tuple((serial.to_bytes(20), now, now + DAY_S) for serial in range(first, first + ledger.PAGE_SIZE))
        async with edit_mount(node, "pki/") as view:
            records.save(view, f"taken/{authority}/{number}", ledger.RevocationPage(taken=entries))
            records.save(view, f"revoked/{authority}", ledger.Revocations(pages=number, count=first, latest=now))
    return node, ca


async def test_revocation_and_ocsp_read_no_more_records_in_a_large_ledger():
    async def count_reads(entries):
        node, ca = await node_with_entries(entries)
        reads = []
        get = node.consensus.get
        node.consensus.get = lambda key: reads.append(key) or get(key)
        leaf = ca.issue()
        await revoke(node, leaf)
        await query_ocsp(node, leaf.certificate, ca.root.certificate)
        return len(reads)

    assert await count_reads(200_000) == await count_reads(2000) > 0


async def test_ocsp_reuses_a_signature_only_for_the_same_status_and_second(monkeypatch):
    node, ca = await node_and_ca()
    leaf = ca.issue()
    loads = []
    load = private_keys.load
    monkeypatch.setattr(private_keys, "load", lambda *arguments: loads.append(1) or load(*arguments))

    async def query(signed=leaf):
        return await query_ocsp(node, signed.certificate, ca.root.certificate)

    first = await query()
    assert (await query()).signature == first.signature
    assert len(loads) == 1
    other = ca.issue()
    assert (await query(other)).serial_number == other.certificate.serial_number
    await revoke(node, leaf)
    revoked = await query()
    assert (first.certificate_status, revoked.certificate_status) == (OCSPCertStatus.GOOD, OCSPCertStatus.REVOKED)
    assert revoked.this_update_utc == first.this_update_utc
    node.time += 1
    assert (await query()).this_update_utc > first.this_update_utc


@pytest.mark.parametrize(
    ("operation", "path", "data"),
    [
        ("delete", "issuer/default", {}),
        ("delete", "root", {}),
        ("update", "issuer/default", {"usage": "crl-signing"}),
        ("update", "config/crl", {"ocsp_disable": True}),
    ],
)
async def test_ocsp_reuses_no_response_of_an_issuer_that_may_no_longer_sign(operation, path, data):
    node, ca = await node_and_ca()
    leaf = ca.issue()
    assert (await query_ocsp(node, leaf.certificate, ca.root.certificate)).certificate_status is OCSPCertStatus.GOOD
    await node.respond(operation, f"pki/{path}", data)
    response = await query_ocsp(node, leaf.certificate, ca.root.certificate)
    assert response.response_status is OCSPResponseStatus.UNAUTHORIZED


async def test_repeated_ocsp_request_reads_only_the_certificates_status():
    node, ca = await node_and_ca()
    leaf = ca.issue()
    await query_ocsp(node, leaf.certificate, ca.root.certificate)
    reads = []
    get = node.consensus.get
    node.consensus.get = lambda key: reads.append(key) or get(key)
    await query_ocsp(node, leaf.certificate, ca.root.certificate)
    assert len(reads) == 2  # its record, and that of other certificates with its serial number


async def test_other_tasks_run_between_the_pages_of_a_crl(monkeypatch):
    node, _ = await node_with_entries(5000)
    events = []
    encode_page = crl_encoding.encode_page

    def record_and_encode(page, **limits):
        events.append("page")
        asyncio.get_running_loop().call_soon(events.append, "other")
        return encode_page(page, **limits)

    monkeypatch.setattr(crl_encoding, "encode_page", record_and_encode)
    assert len(x509.load_pem_x509_crl((await node.respond("read", "pki/crl/pem")).raw.body)) == 5000
    assert events == ["page", "other"] * 10


async def list_shards(node):
    async with edit_mount(node, "pki/") as view:
        return sorted(await view.list("revoked", limit=100))


async def test_large_ledger_is_sharded_and_publishes_each_revocation():
    node, ca = await node_with_entries(1000)
    numbers = []
    for serial in range(2000, 2020):
        leaf = ca.issue(serial)
        await asyncio.gather(revoke(node, leaf), revoke(node, leaf))
        assert await verdict(node, leaf) == REVOKED
        numbers.append(crl_number(await crl(node)))
    assert numbers == sorted(set(numbers))
    assert len(await list_shards(node)) == 1 + ledger.SHARDS
    assert len(await crl(node)) == len(await crl(node, "crl/delta")) == len(await read_revoked_list(node)) == 1020


async def test_tidy_removes_the_entry_and_the_record_of_a_further_shard():
    node, ca = await node_with_entries(1000)
    expiring = ca.issue(days=1)
    for leaf in (expiring, ca.issue()):
        await revoke(node, leaf)
    node.time += 5 * DAY_S
    await node.ask("update", "pki/tidy", {"tidy_revoked_certs": True})
    await run_periodic_work(node)
    assert len(await crl(node)) == len((await node.ask("list", "pki/certs"))["keys"]) == 1


async def test_rotation_repairs_the_future_time_of_a_further_shard():
    node, ca = await node_with_entries(1000)
    node.time += DAY_S
    await revoke(node, ca.issue())
    node.time -= DAY_S
    await node.ask("read", "pki/crl/rotate")
    await run_periodic_work(node)
    node.time += 60
    repaired = await crl(node)
    node.time += 60
    assert await crl(node) == repaired


@pytest.mark.parametrize("lost", ["revoked/{0}", "revoked/{1}", "taken/{1}/1"])
async def test_no_crl_is_signed_without_a_record_of_a_shard(lost):
    node, ca = await node_with_entries(1000)
    await revoke(node, ca.issue())
    shards = await list_shards(node)
    async with edit_mount(node, "pki/") as view:
        view.delete(lost.format(*shards))
    with pytest.raises(HoldfastError, match="missing"):
        await crl(node)


async def test_damaged_key_does_not_prevent_a_revocation():
    node = await pki()
    leaf = await issued(node)
    [key_id] = (await node.ask("list", "pki/keys"))["keys"]
    async with edit_mount(node, "pki/") as view:
        view.put(f"keys/{key_id}", b"damaged")
    data = {"certificate": leaf.public_bytes(Encoding.PEM).decode()}
    assert (await node.ask("update", "pki/revoke", data))["state"] == "revoked"
