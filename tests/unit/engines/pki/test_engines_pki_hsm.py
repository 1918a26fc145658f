"""CAs whose keys are in SoftHSM: everything that they sign, and what still works while the HSM does not."""

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.ocsp import OCSPCertStatus, OCSPResponseStatus
from support.ca_histories.material import DAY_S, Party, name_of
from support.ca_histories.verifiers import REVOKED, VALID, query_ocsp, verify
from support.clients.acme_client import BASE, AcmeClient, AcmeProblem
from support.node.core_node import CoreNode
from support.node.managed_keys import ECDSA, KEYS, RSA, open_hsm, register, run_pkcs11_tool
from support.node.pki import WEB, crl, crl_number, empty_pki, issued, parsed, run_periodic_work
from support.samples.pki import request
from support.servers.softhsm import SoftHsm, make_softhsm
from support.servers.softhsm_keys import import_key

from holdfast.cluster.hsm.processes import Hsm
from holdfast.common.certificates import asn1
from holdfast.core.plugin.attention import Reason
from holdfast.engines.pki import PkiEngine, encoding
from holdfast.engines.pki.acme import challenges
from holdfast.engines.pki.managed.model import RETRY_DELAY
from holdfast.engines.pki.revocation import crl_copies, crl_probe, crls
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable

pytestmark = pytest.mark.requires("softhsm2", "pkcs11-tool")

ROOT = {"common_name": "Root", "ttl": "87600h"}


@pytest.fixture(scope="module")
def softhsm(tmp_path_factory: pytest.TempPathFactory) -> SoftHsm:
    return make_softhsm(tmp_path_factory.mktemp("hsm"))


@pytest.fixture(autouse=True)
def patient_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(crl_probe, "WAIT_S", 100.0)  # the machine may be busy


@dataclass
class Site:
    """A node whose default issuer has the managed key `name`. Its HSM answers while `is_responding` is set."""

    node: CoreNode
    hsm: Hsm
    name: str
    is_responding: asyncio.Event = field(default_factory=asyncio.Event)
    calls: int = 0

    @property
    async def root(self) -> x509.Certificate:
        return parsed(await self.node.ask("read", "pki/cert/ca"))

    async def write(self, path: str, /, **data: Any) -> Any:
        return await self.node.ask("update", f"pki/{path}", data)

    async def revoke(self) -> int:
        """Issue and revoke a certificate, and return its serial number."""
        leaf = await issued(self.node)
        await self.write("revoke", certificate=pem(leaf))
        return leaf.serial_number

    async def list_crl(self) -> list[int]:
        return [entry.serial_number for entry in await crl(self.node)]

    async def attention(self) -> list[Any]:
        return [item for item in (await self.node.ask("read", "sys/attention"))["items"] if item["kind"] == "crl"]

    async def wait_for_calls(self, count: int) -> None:
        async with asyncio.timeout(60):
            while self.calls < count:  # noqa: ASYNC110
                await asyncio.sleep(0.001)


@asynccontextmanager
async def open_site(softhsm: SoftHsm, name: str = "ec", kind: Any = ECDSA, **root: Any) -> AsyncIterator[Site]:
    async with open_hsm(softhsm) as hsm:
        node = await CoreNode(engines=[PkiEngine(hsm)], hsm=hsm).bootstrap()
        site = Site(node, hsm, name)
        site.is_responding.set()
        dispatch = hsm._dispatch

        async def count_and_dispatch(order: Any) -> Any:
            site.calls += 1
            await site.is_responding.wait()
            return await dispatch(order)

        hsm._dispatch = count_and_dispatch  # type: ignore[method-assign]
        await node.ask("update", "sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        await register(node, name, kind, grant_to="pki")
        await site.write("root/generate/kms", managed_key_name=name, **ROOT, **root)
        await site.write("roles/r", **WEB, ttl="2400h")
        yield site


def pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(Encoding.PEM).decode()


async def settle(node: CoreNode) -> None:
    """Run the periodic task until the dates of CRLs no longer follow the clock."""
    for _ in range(3):
        await run_periodic_work(node)


@pytest.mark.parametrize(
    ("name", "kind", "options", "algorithm"),
    [
        ("ec", ECDSA, {}, ""),
        ("p521", {**ECDSA, "curve": "P521"}, {"signature_bits": 256}, "ECDSAWithSHA384"),
        ("rsa", RSA, {"signature_bits": 384}, "SHA512WithRSA"),
        ("rsa", RSA, {"use_pss": True}, "SHA384WithRSAPSS"),
    ],
)
async def test_everything_that_an_issuer_signs_verifies(softhsm, monkeypatch, name, kind, options, algorithm):
    async def accept(_challenge: object) -> None:
        pass

    monkeypatch.setattr(challenges, "check", accept)
    async with open_site(softhsm, name, kind, **options) as site:
        node = site.node
        root = await site.root
        await node.ask("patch", "pki/roles/r", options)
        await node.ask("patch", "pki/issuer/default", {"revocation_signature_algorithm": algorithm})
        await site.write("config/cluster", path=BASE)
        await site.write("config/acme", enabled=True)
        await site.write("managed/certificates/own", subject="CN=m.example.com", key_type="ec", issuer="r", months=1)
        client = await AcmeClient(node, "roles/r/acme").register()
        csr = request("b.example.com")
        leaf = await issued(node)
        for signed in (
            pem(leaf),
            (await site.write("sign/r", csr=csr))["certificate"],
            (await site.write("sign-verbatim", csr=csr, ttl="1h"))["certificate"],
            (await site.write("root/sign-intermediate", csr=csr, ttl="1h", **options))["certificate"],
            (await site.write("root/sign-self-issued", certificate=Party(name_of("B"), node.time).root.pem))[
                "certificate"
            ],
            (await node.ask("read", "pki/managed/certificates/own/latest"))["certificate"],
            await client.certificate("c.example.com"),
        ):
            assert verify(signed, [pem(root)], node.time) == VALID
        root.verify_directly_issued_by(root)
        own_csr = (await site.write("intermediate/cross-sign", common_name="Root", **options))["csr"]
        assert x509.load_pem_x509_csr(own_csr.encode()).is_signature_valid

        await site.write("revoke", certificate=pem(leaf))
        complete = await crl(node)
        assert verify(pem(leaf), [pem(root)], node.time, crls=[complete]) == REVOKED
        resigned = await site.write("issuer/default/resign-crls", crls=complete.public_bytes(Encoding.PEM).decode())
        for other in (await crl(node, "crl/delta"), x509.load_pem_x509_crl(resigned["crl"].encode())):
            assert other.is_signature_valid(root.public_key())
            assert len(other) == 1
        response = await query_ocsp(node, leaf, root)
        assert response.certificate_status is OCSPCertStatus.REVOKED
        hashed = response.signature_hash_algorithm
        how = (padding.PKCS1v15(), hashed) if isinstance(root.public_key(), rsa.RSAPublicKey) else (ec.ECDSA(hashed),)
        root.public_key().verify(response.signature, response.tbs_response_bytes, *how)


async def test_intermediate_uses_a_key_that_another_tool_created(softhsm):
    run_pkcs11_tool(softhsm, "--keypairgen", "--key-type", "EC:secp384r1", "--label", "theirs", "--id", "07")
    async with open_site(softhsm) as site:
        await site.node.ask("update", f"{KEYS}/theirs", {"key_label": "theirs", "any_mount": True})
        uuid = (await site.node.ask("read", f"{KEYS}/theirs"))["UUID"]
        made = await site.write("intermediate/generate/kms", managed_key_id=uuid, common_name="Issuing")
        signed = await site.write("root/sign-intermediate", csr=made["csr"], ttl="8760h")
        issuer_id = (await site.write("intermediate/set-signed", certificate=signed["certificate"]))[
            "imported_issuers"
        ][0]
        leaf = await site.write(f"issuer/{issuer_id}/issue/r", common_name="a.example.com")
        assert verify(leaf["certificate"], [pem(await site.root)], site.node.time, leaf["ca_chain"]) == VALID
        key = await site.node.ask("read", f"pki/key/{made['key_id']}")
        assert (key["key_type"], key["managed_key_name"], key["managed_key_id"]) == ("ec", "theirs", uuid)


async def test_imported_issuer_signs_once_its_managed_key_is_added(softhsm):
    async with open_site(softhsm) as site:
        ca = Party(name_of("Imported"), site.node.time)
        import_key(softhsm, "imported", ca.key)
        issuer = (await site.write("issuers/import/cert", pem_bundle=ca.root.pem))["imported_issuers"][0]
        with pytest.raises(InvalidArgument, match="not in this mount"):
            await site.write(f"issuer/{issuer}/issue/r", common_name="a.example.com")
        await register(site.node, "imported", grant_to="pki")
        first = await site.write("keys/generate/kms", managed_key_name="imported")
        assert first["key_type"] == "ec"
        assert await site.write("keys/generate/kms", managed_key_name="imported") == first
        leaf = await site.write(f"issuer/{issuer}/issue/r", common_name="a.example.com")
        assert verify(leaf["certificate"], [ca.root.pem], site.node.time) == VALID


async def test_name_that_is_not_strict_der_is_signed_once_and_unchanged(softhsm):
    async with open_site(softhsm) as site:
        ca = Party(name_of("Old"), site.node.time)
        import_key(softhsm, "old", ca.key)
        await register(site.node, "old", grant_to="pki")
        await site.write("keys/generate/kms", managed_key_name="old")
        # A PrintableString cannot have "@", so the library would encode this name differently.
        der = ca.root.certificate.public_bytes(Encoding.DER).replace(b"\x0c\x03Old", b"\x13\x03O@d")
        issuer = (await site.write("issuers/import/cert", pem_bundle=encoding.pem(der)))["imported_issuers"][0]
        site.calls = 0
        leaf = await site.write(f"issuer/{issuer}/issue/r", common_name="a.example.com", format="der")
        assert site.calls == 1
        body, _, signature = asn1.split(base64.b64decode(leaf["certificate"]))
        assert b"\x13\x03O@d" in body
        ca.key.public_key().verify(asn1.content(signature, asn1.BIT_STRING)[1:], body, ec.ECDSA(hashes.SHA256()))


async def test_key_that_the_mount_stores_is_not_reported_as_managed(softhsm):
    async with open_site(softhsm) as site:
        ca = Party(name_of("Both"), site.node.time)
        import_key(softhsm, "both", ca.key)
        await site.write("config/ca", pem_bundle=ca.bundle)
        await register(site.node, "both", grant_to="pki")
        with pytest.raises(FailedPrecondition, match="would not use the HSM"):
            await site.write("keys/generate/kms", managed_key_name="both")


async def test_requests_that_would_not_use_a_granted_key_are_rejected(softhsm):
    async with open_site(softhsm) as site:
        await register(site.node, "other")
        for path in ("root/generate", "root/rotate", "intermediate/generate", "keys/generate"):
            for kind, name in (("kms", "other"), ("kms", "missing"), ("kms", ""), ("kms", " "), ("internal", "ec")):
                with pytest.raises(InvalidArgument):
                    await site.write(f"{path}/{kind}", managed_key_name=name)
        await site.write("key/default", enabled=False)
        with pytest.raises(FailedPrecondition, match="disabled"):
            await site.write("intermediate/generate/kms", managed_key_name="ec", common_name="Again")
        assert len((await site.node.ask("list", "pki/keys"))["keys"]) == 1


async def test_deletions_leave_the_key_in_the_hsm(softhsm):
    async with open_site(softhsm) as site:
        node = site.node
        root = await site.root
        await settle(node)
        for path in ("pki/issuer/default", "pki/key/default", "pki/root", "sys/mounts/pki"):
            await node.ask("delete", path)
            node.time += 3600
            await run_periodic_work(node)
    async with open_site(softhsm) as site:
        assert (await site.root).public_key() == root.public_key()


async def test_revocation_during_an_outage_reaches_the_crl_afterwards(softhsm):
    async with open_site(softhsm) as site:
        node = site.node
        root = await site.root
        leaf, later = await issued(node), await issued(node)
        first = await site.revoke()
        await settle(node)
        assert await site.attention() == []
        await site.hsm.stop()

        await site.write("revoke", certificate=pem(leaf))
        assert await site.list_crl() == [first], "the stored copy, which this node has never served"
        assert (await query_ocsp(node, leaf, root)).response_status is OCSPResponseStatus.TRY_LATER
        with pytest.raises(Unavailable, match="HSM"):
            await issued(node)
        await run_periodic_work(node)
        [warning] = (await node.respond("update", "pki/revoke", {"certificate": pem(later)})).warnings
        assert "HSM" in warning

        site.hsm.on_unsealed()
        node.time += crls.RETRY_S
        assert await site.list_crl() == [first, leaf.serial_number, later.serial_number]
        assert (await query_ocsp(node, leaf, root)).certificate_status is OCSPCertStatus.REVOKED
        await run_periodic_work(node)
        assert await site.attention() == []


@pytest.mark.parametrize("cause", ["outage", "grant"])
async def test_attention_warns_before_the_crl_expires(softhsm, cause):
    async with open_site(softhsm) as site:
        node = site.node
        await settle(node)
        last = await crl(node)
        if cause == "outage":
            await site.hsm.stop()
        else:
            await node.ask("update", "sys/mounts/pki/tune", {"allowed_managed_keys": []})
            assert len(await site.attention()) == 1
        node.time += DAY_S
        await run_periodic_work(node)
        [item] = await site.attention()
        assert item["reason"] == Reason.EXPIRING
        assert item["due"].startswith(f"{last.next_update_utc:%Y-%m-%dT%H:%M:%S}")
        assert await crl(node) == last

        node.time = last.next_update_utc.timestamp()
        assert (await site.attention())[0]["reason"] == Reason.EXPIRED
        with pytest.raises(Unavailable, match="no earlier CRL is valid"):
            await crl(node)
        await node.ask("delete", "pki/issuer/default")
        assert await site.attention() == []
        with pytest.raises(NotFound):
            await node.ask("list", "pki/issuers")


@pytest.mark.parametrize("has_copy", [True, False])
async def test_node_never_serves_a_lower_crl_number(softhsm, monkeypatch, has_copy):
    if not has_copy:
        monkeypatch.setattr(crl_copies, "COPY_BYTES_MAX", 10)
    async with open_site(softhsm) as site:
        leaf = await issued(site.node)
        await settle(site.node)
        await site.revoke()
        served = await crl(site.node)
        await site.hsm.stop()
        await site.write("revoke", certificate=pem(leaf))
        await site.node.ask("patch", "pki/issuer/default", {"issuer_name": "renamed"})
        assert crl_number(await crl(site.node)) == crl_number(served)


async def test_anonymous_requests_and_idle_periods_hardly_use_the_hsm(softhsm):
    async with open_site(softhsm) as site:
        node = site.node
        await settle(node)
        site.calls = 0
        await settle(node)
        await asyncio.gather(*(crl(node, path) for path in ("crl", "crl/delta") * 20))
        assert site.calls == 0

        await site.revoke()
        site.calls = 0
        assert {len(one) for one in await asyncio.gather(*(crl(node) for _ in range(20)))} == {1}
        assert site.calls == 1

        await site.revoke()
        await site.hsm.stop()
        site.calls = 0
        for _ in range(20):
            await crl(node)
        assert site.calls == 1


async def test_ocsp_flood_leaves_room_for_issuance(softhsm):
    async with open_site(softhsm) as site:
        root = await site.root
        unknown_ca = Party(root.subject, site.node.time)
        site.is_responding.clear()
        site.calls = 0
        flood = [asyncio.create_task(query_ocsp(site.node, unknown_ca.issue().certificate, root)) for _ in range(40)]
        rejected = await next(asyncio.as_completed(flood))
        assert rejected.response_status is OCSPResponseStatus.TRY_LATER
        issuing = asyncio.create_task(issued(site.node))
        await site.wait_for_calls(2)
        assert site.calls == 2
        site.is_responding.set()
        await asyncio.gather(issuing, *flood)


async def test_hanging_hsm_delays_no_other_request_of_the_mount(softhsm, monkeypatch):
    monkeypatch.setattr(crls, "_WAIT_S", 0.01)
    async with open_site(softhsm) as site:
        node = site.node
        stored = await site.write("root/generate/internal", common_name="Stored", key_type="ec", ttl="8760h")
        leaf = await issued(node)
        await settle(node)
        await site.write("revoke", certificate=pem(await issued(node)))
        site.is_responding.clear()
        site.calls = 0
        csr = request("b.example.com")
        hanging = [asyncio.create_task(crl(node))]
        await site.wait_for_calls(1)
        signing = (
            issued(node),
            site.write("root/sign-intermediate", csr=csr, ttl="1h"),
            site.write("issuer/default/sign-intermediate", csr=csr, ttl="1h"),
            site.write("intermediate/cross-sign", common_name="Root"),
            site.write("intermediate/generate/existing", common_name="Root"),
            site.write("intermediate/generate/kms", common_name="Root", managed_key_name="ec"),
        )
        hanging += map(asyncio.create_task, signing)
        await site.wait_for_calls(3)

        other = f"issuer/{stored['issuer_id']}"
        await site.write(f"{other}/issue/r", common_name="a.example.com")
        await site.write("root/sign-intermediate", csr=csr, ttl="1h", issuer_ref=stored["issuer_id"])
        await site.write("intermediate/generate/existing", common_name="Stored", key_ref=stored["key_id"])
        await site.write("keys/generate/kms", managed_key_name="ec")
        await site.write("revoke", certificate=pem(leaf))
        await site.write("config/urls", ocsp_servers="http://ca.example.com/ocsp")
        await site.write("issuer/default", leaf_not_after_behavior="truncate")
        await crl(node, f"{other}/crl/der")
        assert not any(task.done() for task in hanging)
        site.is_responding.set()
        await asyncio.gather(*hanging)


async def test_crl_is_served_while_another_request_waits_for_the_hsm(softhsm, monkeypatch):
    monkeypatch.setattr(crls, "_WAIT_S", 0.01)
    async with open_site(softhsm) as site:
        await settle(site.node)
        serial = await site.revoke()
        site.is_responding.clear()
        site.calls = 0
        first = asyncio.create_task(site.list_crl())
        await site.wait_for_calls(1)
        assert await site.list_crl() == []
        site.is_responding.set()
        assert await first == [serial]


async def test_managed_certificate_is_renewed_by_an_issuer_in_the_hsm(softhsm):
    async with open_site(softhsm) as site:
        await site.write("managed/certificates/own", subject="CN=m.example.com", key_type="ec", issuer="r", months=1)
        site.node.time += 28 * DAY_S
        await run_periodic_work(site.node)
        renewed = await site.node.ask("read", "pki/managed/certificates/own/2")
        assert verify(renewed["certificate"], [pem(await site.root)], site.node.time) == VALID


async def test_managed_certificate_is_renewed_after_an_outage(softhsm):
    async with open_site(softhsm) as site:
        node = site.node
        await site.write("managed/certificates/own", subject="CN=m.example.com", key_type="ec", issuer="r", months=1)
        await site.hsm.stop()
        node.time += 28 * DAY_S
        await run_periodic_work(node)
        items = (await node.ask("read", "sys/attention"))["items"]
        assert any("HSM" in item["last_error"] for item in items if "managed/certificates/own" in item["path"])
        site.hsm.on_unsealed()
        node.time += RETRY_DELAY.total_seconds()
        await run_periodic_work(node)
        renewed = await node.ask("read", "pki/managed/certificates/own/2")
        assert verify(renewed["certificate"], [pem(await site.root)], node.time) == VALID


async def test_clients_that_give_up_on_a_crl_cause_one_signature(softhsm):
    async with open_site(softhsm) as site:
        await settle(site.node)
        serial = await site.revoke()
        site.is_responding.clear()
        site.calls = 0
        first = asyncio.create_task(crl(site.node))
        await site.wait_for_calls(1)
        first.cancel()
        for _ in range(10):
            impatient = asyncio.create_task(crl(site.node))
            await asyncio.sleep(0.01)
            impatient.cancel()
        site.is_responding.set()
        await asyncio.wait([first])
        assert first.cancelled()
        assert await site.list_crl() == [serial]
        assert site.calls == 1


@pytest.mark.parametrize("cause", ["outage", "hang", "grant"])
@pytest.mark.parametrize("target", ["leaf", "issuer"])
async def test_first_revocation_warns_that_the_crl_lacks_it(softhsm, monkeypatch, cause, target):
    async with open_site(softhsm) as site:
        node = site.node
        csr = (await site.write("intermediate/generate/internal", common_name="Issuing", key_type="ec"))["csr"]
        signed = (await site.write("root/sign-intermediate", csr=csr, ttl="24h"))["certificate"]
        [issuer] = (await site.write("intermediate/set-signed", certificate=signed))["imported_issuers"]
        leaf = await issued(node)
        healthy = await node.respond("update", "pki/revoke", {"certificate": pem(await issued(node))})
        assert not healthy.warnings
        node.time += crl_probe.REUSE_S
        if cause == "outage":
            await site.hsm.stop()
        elif cause == "hang":
            monkeypatch.setattr(crl_probe, "WAIT_S", 0.01)
            site.is_responding.clear()
        else:
            await node.ask("update", "sys/mounts/pki/tune", {"allowed_managed_keys": []})

        path, data = ("revoke", {"certificate": pem(leaf)}) if target == "leaf" else (f"issuer/{issuer}/revoke", {})
        [warning] = (await node.respond("update", f"pki/{path}", data)).warnings
        assert "HSM" in warning

        site.hsm.on_unsealed()
        site.is_responding.set()
        await node.ask("update", "sys/mounts/pki/tune", {"allowed_managed_keys": ["ec"]})
        assert len(await site.list_crl()) == 2


async def test_burst_of_revocations_tests_the_key_once(softhsm):
    async with open_site(softhsm) as site:
        leaves = [await issued(site.node) for _ in range(8)]
        site.calls = 0
        await asyncio.gather(*(site.write("revoke", certificate=pem(leaf)) for leaf in leaves))
        assert site.calls == 1


async def test_acme_order_is_finalized_again_after_an_outage(softhsm, monkeypatch):
    async def accept(_challenge: object) -> None:
        pass

    monkeypatch.setattr(challenges, "check", accept)
    async with open_site(softhsm) as site:
        await site.write("config/cluster", path=BASE)
        await site.write("config/acme", enabled=True)
        client = await AcmeClient(site.node, "roles/r/acme").register()
        order = await client.order("a.example.com")
        await client.respond(order)
        await site.hsm.stop()
        with pytest.raises(AcmeProblem) as raised:
            await client.finalize(order, "a.example.com")
        assert (raised.value.kind, raised.value.problem["status"]) == ("serverInternal", 503)
        assert {"Retry-After", "Replay-Nonce"} <= raised.value.headers.keys()
        site.hsm.on_unsealed()
        assert (await client.finalize(order, "a.example.com"))["status"] == "valid"


async def test_issuer_that_is_deleted_and_imported_again_keeps_its_revocations(softhsm):
    async with open_site(softhsm) as site:
        root = await site.root
        serial = await site.revoke()
        await settle(site.node)
        await site.node.ask("delete", "pki/root")
        await site.write("issuers/import/cert", pem_bundle=pem(root))
        await site.write("keys/generate/kms", managed_key_name="ec")
        [issuer] = (await site.node.ask("list", "pki/issuers"))["keys"]
        await settle(site.node)
        await site.hsm.stop()
        assert [entry.serial_number for entry in await crl(site.node, f"issuer/{issuer}/crl/der")] == [serial]


@pytest.mark.parametrize("empty", ["", None, False, 0, [], {}, " ", "0", "false", [""]], ids=repr)
async def test_empty_managed_key_is_ignored(empty):
    node = await empty_pki()
    for name in ("managed_key_name", "managed_key_id"):
        await node.ask("update", "pki/keys/generate/internal", {"key_type": "ec", name: empty})
