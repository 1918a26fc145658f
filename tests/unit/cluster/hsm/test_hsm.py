"""Transit keys in a real SoftHSM 2, including cleanup after a crash or an outage."""

import asyncio
import base64
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import uvloop
from cryptography import x509
from cryptography.hazmat.primitives import hashes, keywrap, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from support.node.core_node import CoreNode
from support.servers.softhsm import PIN, SoftHsm, make_softhsm

from holdfast.cluster.hsm import processes
from holdfast.cluster.hsm.messages import HsmSettings
from holdfast.cluster.hsm.processes import Hsm
from holdfast.core.plugin.helpers.crypto.hsm import TAKEN_S
from holdfast.core.plugin.internal.contract import inline
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.key_types import TYPES, new_secret, to_import_format
from holdfast.proto.errors import (
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    Unavailable,
    Unimplemented,
)

DAY_S = 86_400
DIGEST = base64.b64encode(bytes(range(32))).decode()


@pytest.fixture(scope="module")
def softhsm(tmp_path_factory: pytest.TempPathFactory) -> SoftHsm:
    return make_softhsm(tmp_path_factory.mktemp("hsm"))


@pytest.fixture
def make(softhsm: SoftHsm, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Any:
    """The module as a node uses it."""
    for name, value in {**softhsm.environment, "HSM_PIN": PIN}.items():
        monkeypatch.setenv(name, value)
    for name in ("USE_S", "GENERATE_S", "DESTROY_S", "CHECK_S"):
        monkeypatch.setattr(processes, name, 120.0)  # the machine may be busy
    settings = HsmSettings(module=softhsm.module, token=softhsm.token, pin_env="HSM_PIN")

    @asynccontextmanager
    async def using() -> AsyncIterator[Hsm]:
        one = Hsm(settings, memory=tmp_path / "memory")
        try:
            yield one
        finally:
            await one.stop()

    return using


class Node(CoreNode):
    """With a transit mount whose keys may be in an HSM."""

    def __init__(self, hsm: Any) -> None:
        self.engine = TransitEngine(hsm)
        super().__init__(engines=[self.engine])

    async def use(self, does: str, algorithm: str, value: str = DIGEST, **more: str) -> dict[str, Any]:
        given = {"algorithm": algorithm, "value": value, **more}
        return await self.ask("update", f"transit/jose/{does}/k", given)

    async def work(self) -> None:
        """Run the leader's periodic tasks."""
        periodic = self.periodic_work(self.engine)
        await periodic.step()  # a mount's first period begins
        self.time += self.engine.period_s
        for _ in range(20):
            if not await periodic.step():
                return
        raise AssertionError("periodic work never ends")


async def mounted(hsm: Any) -> Node:
    node = await Node(hsm).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    return node


async def test_generated_keys_never_leave_hsm(softhsm: SoftHsm, make: Any) -> None:
    async with make() as hsm:
        node = await mounted(hsm)
        made = await node.ask("update", "transit/versions/k", {"type": "ecdsa-p256", "hsm": True, "tags": {"a": "b"}})
        assert (made["hsm"], made["tags"], made["version"]) == (True, {"a": "b"}, 1)
        signed = await node.use("sign", "ES256")
        assert (await node.use("verify", "ES256", signature=signed["value"]))["valid"]
        assert softhsm.locked_keys("holdfast-") == [True]
        for path in ("sealed-backup/k", "export/signing-key/k"):
            await node.ask("update", "transit/keys/k/config", {"exportable": True, "allow_plaintext_backup": True})
            with pytest.raises(FailedPrecondition, match="never leaves"):
                await node.ask("read", f"transit/{path}")
        for how in ({}, {"marshaling_algorithm": "jws"}, {"hash_algorithm": "sha3-512"}):
            given = await node.ask("update", "transit/sign/k", {"input": DIGEST, **how})
            asked = {"input": DIGEST, "signature": given["signature"], **how}
            assert (await node.ask("update", "transit/verify/k", asked))["valid"], how
        mac = (await node.ask("update", "transit/hmac/k", {"input": DIGEST}))["hmac"]
        for text, valid in ((DIGEST, True), ("AAAA", False)):
            assert (await node.ask("update", "transit/verify/k", {"input": text, "hmac": mac}))["valid"] is valid
        with pytest.raises(InvalidArgument, match="all versions of a key"):
            await node.ask("update", "transit/versions/k", {"hsm": False})

        await node.ask("delete", "transit/versions/k")
        await node.ask("delete", "transit/deleted/k")
        await node.ask("update", "transit/versions/k", {"type": "aes256-gcm96", "hsm": True})
        sealed = await node.use("encrypt", "A256GCM", aad=DIGEST)
        given = {"iv": sealed["iv"], "tag": sealed["tag"], "aad": DIGEST}
        assert (await node.use("decrypt", "A256GCM", sealed["value"], **given))["value"] == DIGEST
        with pytest.raises(InvalidArgument, match="decryption failed"):
            await node.use("decrypt", "A256GCM", sealed["value"], **{**given, "aad": sealed["iv"]})
        for algorithm in ("A256CBC", "A256CBCPAD"):
            sealed = await node.use("encrypt", algorithm)
            assert (await node.use("decrypt", algorithm, sealed["value"], iv=sealed["iv"]))["value"] == DIGEST
        wrapped = await node.use("wrap", "A256KW")
        assert (await node.use("unwrap", "A256KW", wrapped["value"]))["value"] == DIGEST
        text = {"plaintext": DIGEST, "associated_data": DIGEST}
        ciphertext = (await node.ask("update", "transit/encrypt/k", text))["ciphertext"]
        opened = await node.ask("update", "transit/decrypt/k", {"ciphertext": ciphertext, "associated_data": DIGEST})
        assert opened["plaintext"] == DIGEST
        given = {"text": "kept", "settings": {"key": "transit/k"}}
        await node.ask("update", "secret/data/app", given)
        assert (await node.ask("read", "secret/data/app", {"details": True}))["text"] == "kept"
        await node.work()
        assert softhsm.locked_keys("holdfast-") == [True], "the purged key is destroyed, and nothing else"
        await node.ask("delete", "transit/versions/k")
        await node.ask("delete", "transit/deleted/k")
        await node.work()
        assert softhsm.locked_keys("holdfast-") == []


async def test_purge_removes_every_object_of_every_version(softhsm: SoftHsm, make: Any) -> None:
    directory = Path(softhsm.environment["SOFTHSM2_CONF"]).parent
    before = set(directory.rglob("*.object"))
    async with make() as hsm:
        node = await mounted(hsm)
        for _ in range(3):
            await node.ask("update", "transit/versions/k", {"type": "ecdsa-p256", "hsm": True})
        assert len(set(directory.rglob("*.object")) - before) == 6, "each version has a key and an HMAC secret"
        await node.ask("delete", "transit/versions/k")
        await node.ask("delete", "transit/deleted/k")
        await node.work()
    assert set(directory.rglob("*.object")) == before


async def test_imported_keys_never_leave_hsm(softhsm: SoftHsm, make: Any) -> None:
    async with make() as hsm:
        node = await mounted(hsm)
        before = len(softhsm.locked_keys("holdfast-"))
        kinds = {
            "rsa-2048": ("wrap", "RSA1_5", "unwrap"),
            "ecdsa-p256k": ("sign", "ES256K", "verify"),
            "ecdsa-p521": ("sign", "ES512", "verify"),
            "aes128-gcm96": ("wrap", "A128KW", "unwrap"),
        }
        for kind, (does, algorithm, undoes) in kinds.items():
            key = to_import_format(TYPES[kind], await new_secret(TYPES[kind], os.urandom, inline, 0))
            given = {"type": kind, "private_key": base64.b64encode(key).decode()}
            stored = await node.ask("update", f"transit/versions/stored-{kind}", given)
            brought = await node.ask("update", f"transit/versions/{kind}", {**given, "hsm": True})
            assert (brought["hsm"], brought["public_key"]) == (True, stored["public_key"])
            digest = base64.b64encode(bytes(64 if "521" in kind else 32)).decode()
            asked = {"algorithm": algorithm, "value": digest}
            made = (await node.ask("update", f"transit/jose/{does}/{kind}", asked))["value"]
            asked |= {"signature": made} if undoes == "verify" else {"value": made}
            found = await node.ask("update", f"transit/jose/{undoes}/stored-{kind}", asked)
            assert found.get("valid", found.get("value") == digest)
            with pytest.raises(FailedPrecondition, match="never leaves"):
                await node.ask("read", f"transit/sealed-backup/{kind}")
            if not kind.startswith("aes"):
                csr = (await node.ask("update", f"transit/keys/{kind}/csr"))["csr"]
                assert x509.load_pem_x509_csr(csr.encode()).is_signature_valid
        for how in ({}, {"signature_algorithm": "pkcs1v15", "hash_algorithm": "sha2-512"}):
            signed = await node.ask("update", "transit/sign/rsa-2048", {"input": DIGEST, **how})
            asked = {"input": DIGEST, "signature": signed["signature"], **how}
            assert (await node.ask("update", "transit/verify/stored-rsa-2048", asked))["valid"], how
        with pytest.raises(InvalidArgument, match="salt as long as the hash"):
            await node.ask("update", "transit/sign/rsa-2048", {"input": DIGEST, "salt_length": "0"})
        assert (await node.ask("update", "transit/versions/aes128-gcm96", {"type": "aes128-gcm96"}))["version"] == 2
        locked = softhsm.locked_keys("holdfast-")
        assert (len(locked), all(locked)) == (before + 5, True)


async def test_vault_byok_import_stores_key_in_hsm(make: Any) -> None:
    kind = TYPES["ecdsa-p256"]
    async with make() as hsm:
        node = await mounted(hsm)
        public = (await node.ask("read", "transit/wrapping_key"))["public_key"]

        async def wrapped() -> str:
            aes, key = os.urandom(32), to_import_format(kind, await new_secret(kind, os.urandom, inline, 0))
            oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
            sealed = serialization.load_pem_public_key(public.encode()).encrypt(aes, oaep)  # type: ignore[union-attr]
            return base64.b64encode(sealed + keywrap.aes_key_wrap_with_padding(aes, key)).decode()

        given = {"type": kind.name, "hsm": True}
        with pytest.raises(InvalidArgument, match="supports none of derived"):
            await node.ask(
                "update", "transit/keys/k/import", {**given, "ciphertext": await wrapped(), "exportable": True}
            )
        await node.ask("update", "transit/keys/k/import", {**given, "ciphertext": await wrapped()})
        await node.ask("update", "transit/keys/k/import_version", {"ciphertext": await wrapped()})
        assert [(await node.ask("read", f"transit/versions/k/{one}"))["hsm"] for one in (1, 2)] == [True, True]
        signed = await node.use("sign", "ES256")
        assert (await node.use("verify", "ES256", signature=signed["value"]))["valid"]


async def test_certificate_with_hsm_key_is_renewed(softhsm: SoftHsm, make: Any) -> None:
    async with make() as hsm:
        engine = PkiEngine(hsm)
        node = await CoreNode(engines=[engine]).bootstrap()
        await node.ask("update", "sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        await node.ask("update", "pki/root/generate/internal", {"common_name": "R", "key_type": "ec", "ttl": "87600h"})
        await node.ask("update", "pki/roles/r", {"allow_any_name": True, "key_type": "ec", "max_ttl": "8760h"})
        before = len(softhsm.locked_keys("holdfast-"))
        given = {"subject": "CN=a.example.com", "key_type": "ec", "hsm": True, "renewed_days_before": 30}
        for name, issuer in (("own", "self"), ("by-role", "r")):
            made = await node.ask("update", f"pki/managed/certificates/{name}", {**given, "issuer": issuer})
            assert x509.load_pem_x509_csr(made["csr"].encode()).is_signature_valid
            found = await node.ask("read", f"pki/managed/certificates/{name}/latest")
            certificate = x509.load_pem_x509_certificate(found["certificate"].encode())
            if issuer == "self":
                certificate.verify_directly_issued_by(certificate)
            use = {"algorithm": "ES256", "value": DIGEST}
            signed = await node.ask("update", f"pki/managed/jose/sign/{name}", use)
            use["signature"] = signed["value"]
            assert (await node.ask("update", f"pki/managed/jose/verify/{name}", use))["valid"]
            for path in ("private/{}/latest", "backup/{}"):
                with pytest.raises(FailedPrecondition):
                    await node.ask("read", f"pki/managed/{path.format(name)}")
        asked = await node.ask("update", "pki/managed/certificates/asked", {**given, "issuer": "unknown"})
        answer = await node.ask("update", "pki/sign/r", {"csr": asked["csr"], "common_name": "a.example.com"})
        merged = await node.ask("update", "pki/managed/merge/asked", {"certificates": answer["certificate"]})
        assert (merged["version"], (await node.ask("read", "pki/managed/keys/asked/1"))["hsm"]) == (1, True)
        await node.ask("update", "pki/managed/certificates/gone", {**given, "issuer": "unknown"})
        stored = await node.ask("update", "pki/issue/r", {"common_name": "b.example.com"})
        bundle = f"{stored['private_key']}\n{stored['certificate']}"
        assert (await node.ask("update", "pki/managed/import/brought", {"bundle": bundle, "hsm": True}))["version"] == 1
        use = {"algorithm": "ES256", "value": DIGEST}
        signed = await node.ask("update", "pki/managed/jose/sign/brought", use)
        use["signature"] = signed["value"]
        assert (await node.ask("update", "pki/managed/jose/verify/brought", use))["valid"]
        assert len(softhsm.locked_keys("holdfast-")) == before + 5
        await node.ask("delete", "pki/managed/pending/gone")

        async def work() -> None:
            periodic = node.periodic_work(engine)
            await periodic.step()  # a mount's first period begins
            for _ in range(3):
                node.time += engine.period_s
                while await periodic.step():
                    pass

        await work()
        assert len(softhsm.locked_keys("holdfast-")) == before + 4
        node.time += 340 * DAY_S
        await work()
        for name in ("own", "by-role"):
            found = await node.ask("read", f"pki/managed/certificates/{name}/latest")
            assert (found["version"], found["renewal_error"]) == (2, "")
        assert len(softhsm.locked_keys("holdfast-")) == before + 6
        for name in ("own", "by-role", "asked", "brought"):
            await node.ask("delete", f"pki/managed/certificates/{name}")
            await node.ask("delete", f"pki/managed/deleted/{name}")
        await work()
        assert len(softhsm.locked_keys("holdfast-")) == before


class Fake:
    """An HSM that can be unavailable, or crash the node before it responds.

    held: its objects by label. together: the number of keys that must be created concurrently.
    """

    def __init__(self) -> None:
        self.held: dict[str, set[bytes]] = {}
        self.away = self.loses = False
        self.together: asyncio.Barrier | None = None

    def _answers(self) -> None:
        if self.away:
            raise Unavailable("away")

    async def generate(self, label: str, which: bytes, kind: str) -> bytes:
        self._answers()
        assert kind == "aes256-gcm96"
        if self.together is not None:
            await self.together.wait()
        self.held.setdefault(label, set()).add(which)
        if self.loses:
            raise Unavailable("the node was killed")
        return b""

    async def destroy(self, label: str, which: bytes = b"") -> None:
        self._answers()
        self.held[label] = self.held.get(label, set()) - {which} if which else set()

    @property
    def count(self) -> int:
        return sum(map(len, self.held.values()))


NEW = {"type": "aes256-gcm96", "hsm": True}


async def test_only_keys_orphaned_by_crash_are_destroyed() -> None:
    module = Fake()
    node = await mounted(module)
    await node.ask("update", "transit/versions/kept", NEW)
    module.loses = True
    for name in ("lost", "kept"):
        with pytest.raises(Unavailable):
            await node.ask("update", f"transit/versions/{name}", NEW)
    module.loses = False
    assert module.count == 3
    assert (await node.ask("read", "transit/versions/kept/latest"))["version"] == 1
    await node.work()
    assert module.count == 3, "it may still be on its way into the store"
    node.time += TAKEN_S
    await node.work()
    assert module.count == 1


async def test_key_purged_during_hsm_outage_is_destroyed_later() -> None:
    module = Fake()
    node = await mounted(module)
    for _ in range(2):
        await node.ask("update", "transit/versions/k", NEW)
    await node.ask("delete", "transit/versions/k")
    await node.ask("update", "transit/recover/k")
    await node.work()
    assert module.count == 2
    await node.ask("delete", "transit/versions/k")
    module.away = True
    await node.ask("delete", "transit/deleted/k")
    await node.work()
    assert module.count == 2
    module.away = False
    await node.work()
    assert module.count == 0


async def test_concurrent_rotations_keep_all_versions() -> None:
    module = Fake()
    node = await mounted(module)
    for name in "kk":
        await node.ask("update", f"transit/versions/{name}", NEW)
    module.together = asyncio.Barrier(3)
    made = await asyncio.gather(*(node.ask("update", "transit/versions/k", NEW) for _ in range(3)))
    assert sorted(one["version"] for one in made) == [3, 4, 5]
    for one in made:
        assert (await node.ask("read", f"transit/versions/k/{one['id']}"))["version"] == one["version"]
    module.together = asyncio.Barrier(2)
    keys = [node.ask("update", "transit/versions/new", NEW) for _ in range(2)]
    answers = await asyncio.gather(*keys, return_exceptions=True)
    assert [type(one) for one in answers if isinstance(one, Exception)] == [Conflict]
    node.time += TAKEN_S
    await node.work()
    assert module.count == 6


async def test_trim_destroys_only_trimmed_hsm_key_versions() -> None:
    module = Fake()
    node = await mounted(module)
    for _ in range(3):
        await node.ask("update", "transit/versions/k", NEW)
    await node.ask("update", "transit/keys/k/config", {"min_decryption_version": 3, "min_encryption_version": 3})
    await node.ask("update", "transit/keys/k/trim", {"min_available_version": 3})
    await node.work()
    assert module.count == 1


async def test_hsm_key_auto_rotates_without_blocking_others() -> None:
    module = Fake()
    node = await mounted(module)
    for name, given in (("k", NEW), ("stored", {})):
        await node.ask("update", f"transit/versions/{name}", given)
        await node.ask("update", f"transit/keys/{name}/config", {"auto_rotate_period": "60d"})

    async def latest() -> list[int]:
        return [(await node.ask("read", f"transit/versions/{name}/latest"))["version"] for name in ("k", "stored")]

    node.time += 60 * DAY_S
    module.away = True
    await node.work()
    assert await latest() == [1, 2]
    module.away, module.loses = False, True
    await node.work()
    assert (await latest(), module.count) == ([1, 2], 2)
    module.loses = False
    await node.work()
    assert await latest() == [2, 2]
    node.time += TAKEN_S
    await node.work()
    assert module.count == 2, "what was made and not stored is destroyed"


async def test_missing_hsm_is_reported() -> None:
    node = await mounted(None)
    with pytest.raises(Unimplemented, match=r"`hsm` to every node's node\.yaml"):
        await node.ask("update", "transit/versions/k", NEW)


async def test_hsm_reconnects_after_unplug_and_is_unused_while_sealed(softhsm: SoftHsm, make: Any) -> None:
    async with make() as hsm:
        which = b"1"
        await hsm.generate("unplugged", which, "aes256-gcm96")

        async def encrypt() -> bytes:
            return await hsm.use("unplugged", which, "aes256-gcm96", "encrypt", "A256GCM", b"text", iv=bytes(12))

        sealed = await encrypt()
        away = softhsm.tokens_dir.with_name("away")
        softhsm.tokens_dir.rename(away)
        softhsm.tokens_dir.mkdir()
        try:
            with pytest.raises(HoldfastError):
                await encrypt()
        finally:
            softhsm.tokens_dir.rmdir()
            away.rename(softhsm.tokens_dir)
        assert await encrypt() == sealed
        hsm.close()
        with pytest.raises(Unavailable, match="sealed"):
            await encrypt()
        hsm.on_unsealed()
        assert await encrypt() == sealed


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
def test_worker_that_exited_while_idle_is_replaced(make: Any, run_loop: Any) -> None:
    async def main() -> None:
        async with make() as hsm:
            await hsm.destroy("nothing")
            (process,) = hsm._processes()
            process.kill()
            await process.wait()
            await process.stdin.wait_closed()
            assert await hsm.holds([("nothing", b"1")]) == [False]

    run_loop(main())


async def test_rejected_pin_is_not_retried(softhsm: SoftHsm, make: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    async with make() as hsm:
        monkeypatch.setenv("HSM_PIN", "9999")
        refusals = await asyncio.gather(*(hsm.destroy("nothing") for _ in range(3)), return_exceptions=True)
        assert {type(one) for one in refusals} == {Unavailable}
        texts = " ".join(str(one) for one in refusals)
        assert (texts.count("PinIncorrect"), texts.count("not sent again"), "9999" in texts) == (1, 2, False), texts
        monkeypatch.setenv("HSM_PIN", PIN)
        await hsm.destroy("nothing")


async def test_a_hung_hsm_does_not_delay_software_keys(make: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "PROCESSES_MAX", 1)
    async with make() as hsm:
        node = await mounted(hsm)
        await node.ask("update", "transit/versions/k", {"type": "ecdsa-p256", "hsm": True})
        (process,) = hsm._processes()
        process.send_signal(signal.SIGSTOP)
        hung = [asyncio.create_task(node.use("sign", "ES256")) for _ in range(50)]
        await node.ask("update", "transit/keys/software", {"type": "rsa-2048"})
        assert await node.ask("update", "transit/sign/software", {"input": DIGEST})
        assert not any(request.done() for request in hung)
        process.send_signal(signal.SIGCONT)
        await asyncio.gather(*hung)


async def test_rotated_and_deleted_keys_are_reported_when_their_mount_is_disabled(softhsm: SoftHsm, make: Any) -> None:
    async with make() as hsm:
        node = await mounted(hsm)
        for name in ("k", "deleted"):
            await node.ask("update", f"transit/versions/{name}", {"type": "ecdsa-p256", "hsm": True}, timeout_s=120)
        assert list((await node.ask("update", "transit/keys/k/rotate"))["keys"]) == ["1", "2"]
        assert (await node.use("sign", "ES256"))["version"] == 2
        await node.ask("delete", "transit/versions/deleted")
        (warning,) = (await node.respond("delete", "sys/mounts/transit")).warnings
        labels = warning.rpartition(": ")[2].split(", ")
        assert sorted(len(softhsm.locked_keys(label)) for label in labels) == [1, 2]
        for label in labels:
            await hsm.destroy(label)


async def test_rsa_key_encrypts_only_what_the_hsm_can_decrypt(make: Any) -> None:
    async with make() as hsm:
        node = await mounted(hsm)
        await node.ask("update", "transit/versions/k", {"type": "rsa-2048", "hsm": True}, timeout_s=120)
        with pytest.raises(InvalidArgument, match="cannot decrypt RSA-OAEP-256"):
            await node.ask("update", "transit/encrypt/k", {"plaintext": DIGEST})
        hsm.close()
        encrypted = await node.use("encrypt", "RSA-OAEP")
        with pytest.raises(InvalidArgument, match="cannot decrypt RSA-OAEP-256"):
            await node.use("wrap", "RSA-OAEP-256")
        hsm.on_unsealed()
        assert (await node.use("decrypt", "RSA-OAEP", encrypted["value"]))["value"] == DIGEST
        await node.ask("delete", "transit/versions/k")
        await node.ask("delete", "transit/deleted/k")
        await node.work()


async def test_certificate_keys_check_their_padding_and_are_reported_even_if_pending(make: Any) -> None:
    async with make() as hsm:
        node = await CoreNode(engines=[PkiEngine(hsm)]).bootstrap()
        await node.ask("update", "sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        for issuer, key_type in (("self", "rsa"), ("unknown", "ec")):
            policy = {"subject": "CN=a.example.com", "key_type": key_type, "hsm": True, "issuer": issuer}
            await node.ask("update", f"pki/managed/certificates/{key_type}", policy, timeout_s=120)
        with pytest.raises(InvalidArgument, match="cannot decrypt RSA-OAEP-256"):
            await node.ask("update", "pki/managed/jose/wrap/rsa", {"algorithm": "RSA-OAEP-256", "value": DIGEST})
        (warning,) = (await node.respond("delete", "sys/mounts/pki")).warnings
        labels = warning.rpartition(": ")[2].split(", ")
        assert len(labels) == 2
        for label in labels:
            await hsm.destroy(label)
