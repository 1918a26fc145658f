"""The transit engine through the whole request path: what its comparison with Vault does not show."""

import asyncio
import base64

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from support.node.core_node import CoreNode
from support.node.declared import Recorder, product
from support.node.transit import exported_as, imported, wrapped

from holdfast.core.background.periodic import PeriodicWork
from holdfast.core.plugin.helpers.batches import ITEMS_MAX
from holdfast.engines.transit import TransitEngine, keys, store
from holdfast.engines.transit.key_rotation import ROTATIONS
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

PEM = serialization.Encoding.PEM
TEXT = base64.b64encode(b"zeppelin").decode()


async def transit() -> CoreNode:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    return node


async def work_until_idle(node: CoreNode) -> None:
    """Run the leader's periodic tasks for the next few minutes."""
    engine = TransitEngine()
    work = PeriodicWork(
        node.consensus, engines={engine.type: engine}, methods={}, barrier=node.open_barrier, runtime=node.runtime,
    )  # fmt: skip
    for _ in range(10):
        if not await work.step():
            return
    raise AssertionError("it does not come to an end")


async def test_keys_auto_rotate_when_due() -> None:
    node = await transit()
    names = [f"key-{number}" for number in range(ROTATIONS + 5)]
    for name in names:
        await node.ask("update", f"transit/keys/{name}", {"auto_rotate_period": "2h"})
    await node.ask("update", "transit/keys/never")
    await node.ask("update", "transit/keys/later", {"auto_rotate_period": "30d"})
    newest = {}
    for after_s, expected in ((7000, 1), (300, 2), (300, 2), (7200, 3)):
        node.time += after_s
        await work_until_idle(node)
        for name in [*names, "never", "later"]:
            newest[name] = (await node.ask("read", f"transit/keys/{name}"))["latest_version"]
        assert {newest[name] for name in names} == {expected}
        assert newest["never"] == newest["later"] == 1
    await node.ask("update", "transit/keys/key-0/config", {"auto_rotate_period": 0})
    node.time += 8000
    await work_until_idle(node)
    assert (await node.ask("read", "transit/keys/key-0"))["latest_version"] == 3
    assert (await node.ask("read", "transit/keys/key-1"))["latest_version"] == 4


async def test_repeated_conversion_to_oaep_is_rejected() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/k", {"type": "rsa-2048"})
    original = await node.ask("update", "transit/encrypt/k", {"plaintext": TEXT, "padding_scheme": "pkcs1v15"})
    conversion = {"ciphertext": original["ciphertext"], "decrypt_padding_scheme": "pkcs1v15"}
    converted = {"ciphertext": (await node.ask("update", "transit/rewrap/k", conversion))["ciphertext"]}
    assert (await node.ask("update", "transit/decrypt/k", converted))["plaintext"] == TEXT
    for route, parameter in (("rewrap", "decrypt_padding_scheme"), ("decrypt", "padding_scheme")):
        with pytest.raises(InvalidArgument, match="has the padding scheme oaep"):
            await node.ask("update", f"transit/{route}/k", converted | {parameter: "pkcs1v15"})


async def test_misspelled_terraform_parameter_is_accepted() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/a", {"type": "aes256-gcm96", "derived": False, "key_size": 0})
    sent = {"min_decryption_version": 1, "min_encryption_versoin": 1, "exportable": False, "auto_rotate_period": 0}
    assert (await node.ask("update", "transit/keys/a/config", sent))["min_encryption_version"] == 1


@pytest.mark.parametrize("parameter_set", ["44", "65", "87"])
async def test_ml_dsa_signs(parameter_set: str) -> None:
    node = await transit()
    shown = await node.ask("update", "transit/keys/a", {"type": "ml-dsa", "parameter_set": parameter_set})
    assert (shown["type"], shown["parameter_set"]) == ("ml-dsa", parameter_set)
    public = serialization.load_pem_public_key(shown["keys"]["1"]["public_key"].encode())
    signed = await node.ask("update", "transit/sign/a", {"input": TEXT})
    public.verify(base64.b64decode(signed["signature"].removeprefix("vault:v1:")), b"zeppelin")
    for data, valid in ((TEXT, True), (TEXT.lower(), False)):
        answer = await node.ask("update", "transit/verify/a", {"input": data, "signature": signed["signature"]})
        assert answer == {"valid": valid}


@pytest.mark.parametrize("kind", ["ml-dsa-65", "ml-kem-768"])
async def test_post_quantum_keys_are_exported_imported_backed_up_and_restored(kind: str) -> None:
    node = await transit()
    await node.ask("update", "transit/keys/a", {"type": kind, "exportable": True, "allow_plaintext_backup": True})
    exported = await node.ask("read", f"transit/export/{exported_as(kind)}/a")
    public = (await node.ask("read", "transit/wrapping_key"))["public_key"]
    sealed = imported(exported["keys"]["1"], public)
    await node.ask("update", "transit/keys/b/import", {"type": kind, "ciphertext": sealed})
    await node.ask("update", "transit/restore/c", await node.ask("read", "transit/backup/a"))
    keys = [(await node.ask("read", f"transit/keys/{name}"))["keys"]["1"]["public_key"] for name in "abc"]
    assert len(set(keys)) == 1
    with pytest.raises(InvalidArgument, match="does not match the key type"):
        await node.ask("update", "transit/keys/d/import", {"type": "ed25519", "ciphertext": sealed})


@pytest.mark.parametrize("parameter_set", ["768", "1024"])
async def test_ml_kem_encrypts_and_binds_associated_data(parameter_set: str) -> None:
    node = await transit()
    await node.ask("update", "transit/keys/a", {"type": "ml-kem", "parameter_set": parameter_set})
    made = await node.ask("update", "transit/encrypt/a", {"plaintext": TEXT, "associated_data": TEXT})
    back = {"ciphertext": made["ciphertext"]}
    assert await node.ask("update", "transit/decrypt/a", {**back, "associated_data": TEXT}) == {"plaintext": TEXT}
    with pytest.raises(InvalidArgument):
        await node.ask("update", "transit/decrypt/a", back)


@pytest.mark.vault_mode(False)
async def test_public_key_is_imported_before_private_key() -> None:
    node = await transit()
    wrapping_key = (await node.ask("read", "transit/wrapping_key"))["public_key"]
    key, other = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    pem = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    await node.ask("update", "transit/keys/a/import", {"type": "ecdsa-p256", "public_key": pem.decode()})
    with pytest.raises(InvalidArgument):
        await node.ask("update", "transit/sign/a", {"input": TEXT})
    private = [
        one.private_bytes(serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        for one in (other, key)
    ]
    with pytest.raises(InvalidArgument):
        await node.ask("update", "transit/keys/a/import_version", {"ciphertext": wrapped(private[0], wrapping_key)})
    await node.ask("update", "transit/keys/a/import_version", {"ciphertext": wrapped(private[1], wrapping_key)})
    signed = await node.ask("update", "transit/sign/a", {"input": TEXT})
    assert signed["key_version"] == 1
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "transit/keys/a/rotate")


async def test_recreated_key_cannot_decrypt_old_ciphertext() -> None:
    node = await transit()
    old = await node.ask("update", "transit/encrypt/a", {"plaintext": TEXT})
    await node.ask("update", "transit/keys/a/config", {"deletion_allowed": True})
    await node.ask("delete", "transit/keys/a")
    await node.ask("update", "transit/keys/a")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "transit/decrypt/a", {"ciphertext": old["ciphertext"]})


async def test_batch_size_limit() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/a")
    answer = await node.ask("update", "transit/encrypt/a", {"batch_input": [{"plaintext": TEXT}] * ITEMS_MAX})
    assert len({result["ciphertext"] for result in answer["batch_results"]}) == ITEMS_MAX
    with pytest.raises(InvalidArgument, match="send several requests"):
        await node.ask("update", "transit/encrypt/a", {"batch_input": [{"plaintext": TEXT}] * (ITEMS_MAX + 1)})


async def test_the_audit_log_holds_no_plaintext_and_no_key() -> None:
    recorder = Recorder()
    node = await product(recorder)
    await node.ask("update", "transit/keys/a", {"exportable": True, "allow_plaintext_backup": True})
    exported = await node.ask("read", "transit/export/encryption-key/a")
    backup = await node.ask("read", "transit/backup/a")
    made = await node.ask("update", "transit/encrypt/a", {"batch_input": [{"plaintext": TEXT, "context": TEXT}]})
    await node.ask("update", "transit/decrypt/a", {"ciphertext": made["batch_results"][0]["ciphertext"]})
    drawn = await node.ask("update", "transit/datakey/plaintext/a")
    told = str(recorder.lines)
    assert "transit/encrypt/a" in told
    for secret in (TEXT, exported["keys"]["1"], backup["backup"], drawn["plaintext"]):
        assert secret not in told


@pytest.mark.parametrize("kind", ["rsa-2048", "ecdsa-p384", "ed25519"])
async def test_csr_uses_template_names(kind: str) -> None:
    node = await transit()
    await node.ask("update", "transit/keys/a", {"type": kind})
    names = x509.SubjectAlternativeName([x509.DNSName("a.example")])
    builder = x509.CertificateSigningRequestBuilder(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "a")]))
    template = builder.add_extension(names, critical=False).sign(ec.generate_private_key(ec.SECP256R1()), SHA256())
    asked = await node.ask("update", "transit/keys/a/csr", {"csr": template.public_bytes(PEM).decode()})
    request = x509.load_pem_x509_csr(asked["csr"].encode())
    assert request.is_signature_valid
    assert request.subject.rfc4514_string() == "CN=a"
    assert request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value == names
    shown = (await node.ask("read", "transit/keys/a"))["keys"]["1"]["public_key"]
    public = request.public_key()
    if kind == "ed25519":
        assert base64.b64decode(shown) == public.public_bytes_raw()
    else:
        assert public == serialization.load_pem_public_key(shown.encode())


async def test_key_version_limit_is_reported_before_record_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await transit()
    monkeypatch.setattr(keys, "VERSIONS_WARNING_THRESHOLD", 2)
    await node.ask("update", "transit/keys/a")
    told = [len((await node.core.handle(node.request("update", "transit/keys/a/rotate"))).warnings) for _ in range(3)]
    assert told == [0, 1, 1]
    monkeypatch.setattr(store, "KEY_BYTES_MAX", 10)
    with pytest.raises(FailedPrecondition, match="trim"):
        await node.ask("update", "transit/keys/a/rotate")
    assert (await node.ask("update", "transit/encrypt/a", {"plaintext": TEXT}))["key_version"] == 4


async def test_concurrent_signatures_queue_without_rejection() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/a", {"type": "ml-dsa-44"})
    asked = [node.ask("update", "transit/sign/a", {"input": TEXT}) for _ in range(200)]
    assert len({answer["signature"] for answer in await asyncio.gather(*asked)}) == 200


async def test_salt_length_may_be_a_number() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/k", {"type": "rsa-2048"})
    signature = (await node.ask("update", "transit/sign/k", {"input": TEXT, "salt_length": 32}))["signature"]
    for salt_length, valid in ((32, True), ("32", True), (-1, True), (20, False)):
        data = {"input": TEXT, "signature": signature, "salt_length": salt_length}
        assert (await node.ask("update", "transit/verify/k", data))["valid"] is valid
