"""Azure's clients with HSM keys, on real nodes that share SoftHSM 2."""

import hashlib
from collections.abc import Iterator

import pytest
import yaml
from azure.core.exceptions import HttpResponseError
from azure.keyvault.certificates import CertificateClient, CertificatePolicy
from azure.keyvault.keys import JsonWebKey, KeyClient, KeyType
from azure.keyvault.keys.crypto import CryptographyClient, EncryptionAlgorithm, KeyWrapAlgorithm, SignatureAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from support.clients.azure_clients import AzureClients
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, running_cluster
from support.servers.softhsm import PIN, SoftHsm, make_softhsm

from holdfast.client.local import LocalCluster

pytestmark = pytest.mark.slow
POLICY = """
path "transit/*" { capabilities = ["create", "read", "update", "delete", "list"] }
path "pki/managed/*" { capabilities = ["create", "read", "update", "delete", "list"] }
"""


@pytest.fixture(scope="module")
def softhsm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SoftHsm]:
    made = make_softhsm(tmp_path_factory.mktemp("hsm"))
    with pytest.MonkeyPatch.context() as patch:
        for name, value in {**made.environment, "HSM_PIN": PIN}.items():
            patch.setenv(name, value)
        yield made


@pytest.fixture(scope="module")
def running(softhsm: SoftHsm) -> Iterator[Running]:
    def prepare(cluster: LocalCluster) -> None:
        extend_election_timeouts(cluster.nodes)
        for node in cluster.nodes:
            config = yaml.safe_load(node.config_file.read_text())
            config["hsm"] = {"module": softhsm.module, "token": softhsm.token, "pin_env": "HSM_PIN"}
            node.config_file.write_text(yaml.safe_dump(config))

    with running_cluster(prepare=prepare) as cluster:
        with cluster.client() as client:
            for mount in ("transit", "pki"):
                client.logical.write(f"sys/mounts/{mount}", {"type": mount})
        yield cluster


@pytest.fixture(scope="module")
def azure(running: Running) -> AzureClients:
    return AzureClients(running, POLICY)


@pytest.fixture(scope="module")
def keys(azure: AzureClients) -> KeyClient:
    return azure.make(KeyClient)


def test_hsm_key_signs_decrypts_and_rotates(azure, keys, softhsm):
    made = keys.create_rsa_key("orders", size=2048, hardware_protected=True, tags={"team": "shop"})
    assert (made.key_type, made.properties.tags) == (KeyType.rsa_hsm, {"team": "shop"})
    crypto = azure.make(CryptographyClient, made)
    sealed = crypto.encrypt(EncryptionAlgorithm.rsa_oaep, b"plaintext")
    wrapped = crypto.wrap_key(KeyWrapAlgorithm.rsa_oaep, bytes(range(32)))
    second = keys.rotate_key("orders")
    assert (second.key_type, second.key.n != made.key.n) == (KeyType.rsa_hsm, True)
    assert crypto.decrypt(sealed.algorithm, sealed.ciphertext).plaintext == b"plaintext"
    assert crypto.unwrap_key(wrapped.algorithm, wrapped.encrypted_key).key == bytes(range(32))
    for algorithm in (SignatureAlgorithm.rs256, SignatureAlgorithm.ps512):
        digest = hashlib.new(f"sha{algorithm.value[2:]}", b"a letter").digest()
        assert crypto.verify(algorithm, digest, crypto.sign(algorithm, digest).signature).is_valid
    with pytest.raises(HttpResponseError, match="never leaves"):
        keys.backup_key("orders")
    # A key that a lost leader had begun to create remains for another two minutes.
    assert len(softhsm.locked_keys("holdfast-")) >= 2
    assert all(softhsm.locked_keys("holdfast-"))


def test_every_node_uses_the_same_key(azure, keys, running):
    made = keys.create_ec_key("letters", curve="P-384", hardware_protected=True)
    digest = hashlib.sha384(b"a letter").digest()
    for node in running.cluster.nodes:
        url = f"https://{node.api_address}"
        crypto = azure.make(CryptographyClient, f"{url}/keys/letters/{made.properties.version}")
        signature = crypto.sign(SignatureAlgorithm.es384, digest).signature
        assert crypto.verify(SignatureAlgorithm.es384, digest, signature).is_valid


def test_a_symmetric_key_encrypts_and_wraps_in_hardware(azure, keys):
    made = keys.create_oct_key("sealed", size=256, hardware_protected=True)
    assert made.key_type == KeyType.oct_hsm
    crypto = azure.make(CryptographyClient, made)
    sealed = crypto.encrypt(EncryptionAlgorithm.a256_gcm, b"plaintext", additional_authenticated_data=b"of amy")
    given = {"iv": sealed.iv, "authentication_tag": sealed.tag, "additional_authenticated_data": b"of amy"}
    assert crypto.decrypt(sealed.algorithm, sealed.ciphertext, **given).plaintext == b"plaintext"
    wrapped = crypto.wrap_key(KeyWrapAlgorithm.aes_256, bytes(range(32)))
    assert crypto.unwrap_key(wrapped.algorithm, wrapped.encrypted_key).key == bytes(range(32))


def test_external_key_is_imported_into_hsm(azure, keys, softhsm):
    own = rsa.generate_private_key(65537, 2048)
    numbers = own.private_numbers()
    parts = {"n": numbers.public_numbers.n, "e": 65537, "d": numbers.d, "p": numbers.p, "q": numbers.q}
    parts |= {"dp": numbers.dmp1, "dq": numbers.dmq1, "qi": numbers.iqmp}
    given = {name: value.to_bytes(-(-value.bit_length() // 8), "big") for name, value in parts.items()}
    before = len(softhsm.locked_keys("holdfast-"))
    made = keys.import_key("brought", JsonWebKey(kty="RSA", **given), hardware_protected=True)
    assert (made.key_type, made.key.n) == (KeyType.rsa_hsm, given["n"])
    assert len(softhsm.locked_keys("holdfast-")) > before
    assert all(softhsm.locked_keys("holdfast-"))
    digest = hashlib.sha256(b"a letter").digest()
    signature = azure.make(CryptographyClient, made).sign(SignatureAlgorithm.rs256, digest).signature
    own.public_key().verify(signature, b"a letter", padding.PKCS1v15(), hashes.SHA256())


def test_a_certificate_has_its_key_in_hardware(azure, keys, softhsm):
    policy = CertificatePolicy("Self", subject="CN=www.example.com", key_type="EC-HSM", key_curve_name="P-384")
    made = azure.make(CertificateClient).begin_create_certificate("web", policy).result()
    assert (made.policy.key_type, made.policy.exportable) == ("EC-HSM", False)
    assert keys.get_key("web").key_type == KeyType.ec_hsm
    digest = hashlib.sha384(b"a letter").digest()
    signature = azure.make(CryptographyClient, made.key_id).sign(SignatureAlgorithm.es384, digest).signature
    assert azure.make(CryptographyClient, made.key_id).verify(SignatureAlgorithm.es384, digest, signature).is_valid
    assert all(softhsm.locked_keys("holdfast-"))


def test_hsm_outage_returns_retryable_error(azure, keys, softhsm):
    made = keys.create_ec_key("unplugged", hardware_protected=True)
    crypto, hurried = azure.make(CryptographyClient, made), azure.make(CryptographyClient, made, retry_total=0)
    away = softhsm.tokens_dir.with_name("away")
    softhsm.tokens_dir.rename(away)
    softhsm.tokens_dir.mkdir()
    try:
        with pytest.raises(HttpResponseError, match="HSM cannot be used") as refused:
            hurried.sign(SignatureAlgorithm.es256, bytes(32))
        assert refused.value.status_code == 503
        assert keys.get_key("unplugged").key.x == made.key.x
    finally:
        softhsm.tokens_dir.rmdir()
        away.rename(softhsm.tokens_dir)
    assert crypto.sign(SignatureAlgorithm.es256, bytes(32)).signature
