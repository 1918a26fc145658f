"""Azure's client for certificates, unmodified, against real nodes."""

import base64
import hashlib

import pytest
from azure.core.exceptions import HttpResponseError, ResourceExistsError, ResourceNotFoundError
from azure.keyvault.certificates import (
    AdministratorContact,
    CertificateClient,
    CertificateContact,
    CertificatePolicy,
    LifetimeAction,
)
from azure.keyvault.keys import KeyClient
from azure.keyvault.keys.crypto import CryptographyClient, EncryptionAlgorithm, KeyWrapAlgorithm, SignatureAlgorithm
from azure.keyvault.secrets import SecretClient
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.padding import MGF1, PSS
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    pkcs12,
)
from support.clients.azure_clients import AzureClients
from support.processes.running import Running

POLICY = """
path "pki/managed/*" { capabilities = ["create", "read", "update", "delete", "list"] }
path "pki/issue/web" { capabilities = ["update"] }
path "secret/*" { capabilities = ["read", "list", "delete"] }
path "transit/*" { capabilities = ["create", "read", "update", "delete", "list"] }
"""


@pytest.fixture(scope="module")
def azure(running: Running) -> AzureClients:
    with running.client() as client:
        write = client.logical.write
        write("sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        write("pki/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "87600h"})
        write("pki/roles/web", {"allowed_domains": "example.com", "allow_subdomains": True, "key_type": "any"})
        write("pki/roles/other", {"allow_any_name": True})
        if "transit/" not in client.logical.read("sys/mounts").data:
            write("sys/mounts/transit", {"type": "transit"})
    return AzureClients(running, POLICY, role="certificates")


@pytest.fixture(scope="module")
def certificates(azure: AzureClients) -> CertificateClient:
    return azure.make(CertificateClient)


def policy(issuer: str = "Self", **more) -> CertificatePolicy:
    return CertificatePolicy(issuer, subject="CN=www.example.com", key_type="EC", key_curve_name="P-256", **more)


def test_self_signed_certificate_is_created_and_read_with_key(azure, certificates):
    made = certificates.begin_create_certificate(
        "own", policy(san_dns_names=["example.com"], content_type="application/x-pem-file"), tags={"a": "b"}
    ).result()
    leaf = x509.load_der_x509_certificate(bytes(made.cer))
    assert leaf.subject == leaf.issuer
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["www.example.com", "example.com"]
    assert (made.properties.tags, made.policy.lifetime_actions[0].lifetime_percentage) == ({"a": "b"}, 80)
    secret = azure.make(SecretClient).get_secret("own")
    assert load_pem_private_key(secret.value.encode(), None).public_key() == leaf.public_key()
    assert secret.properties.content_type == "application/x-pem-file"


def test_pki_role_signs_only_allowed_names_for_authorized_callers(azure, certificates):
    made = certificates.begin_create_certificate("ours", policy("web", validity_in_months=6)).result()
    leaf = x509.load_der_x509_certificate(bytes(made.cer))
    assert leaf.issuer.rfc4514_string() == "CN=Root"
    with pytest.raises(HttpResponseError, match="not allowed by this role"):
        certificates.begin_create_certificate("bad", CertificatePolicy("web", subject="CN=www.elsewhere.org"))
    with pytest.raises(HttpResponseError, match="issuing with this role requires update"):
        certificates.begin_create_certificate("bad", policy("other"))
    key, own, above = pkcs12.load_key_and_certificates(
        base64.b64decode(azure.make(SecretClient).get_secret("ours").value), None
    )
    assert (own, [one.subject.rfc4514_string() for one in above]) == (leaf, ["CN=Root"])
    assert key.public_key() == leaf.public_key()
    again = certificates.begin_create_certificate("ours", policy("web")).result()
    versions = {one.version for one in certificates.list_properties_of_certificate_versions("ours")}
    assert versions == {made.properties.version, again.properties.version}


def test_external_ca_signs_pending_certificate(running, certificates):
    operation = certificates.begin_create_certificate("theirs", policy("Unknown")).result()
    assert operation.status == "inProgress"
    csr = x509.load_der_x509_csr(bytes(operation.csr)).public_bytes(Encoding.PEM).decode()
    with running.client() as client:
        signed = client.logical.write("pki/sign/web", {"csr": csr, "common_name": "www.example.com"}).data
    der = x509.load_pem_x509_certificate(signed["certificate"].encode()).public_bytes(Encoding.DER)
    merged = certificates.merge_certificate("theirs", [der])
    assert bytes(merged.cer) == der
    assert certificates.get_certificate_operation("theirs").status == "completed"
    certificates.begin_create_certificate("theirs", policy("Unknown")).result()
    assert certificates.cancel_certificate_operation("theirs").status == "cancelled"
    certificates.delete_certificate_operation("theirs")
    with pytest.raises(ResourceNotFoundError):
        certificates.get_certificate_operation("theirs")


def test_external_certificate_is_imported(azure, certificates):
    made = certificates.begin_create_certificate("source", policy()).result()
    key, own, _ = pkcs12.load_key_and_certificates(
        base64.b64decode(azure.make(SecretClient).get_secret("source").value), None
    )
    sealed = pkcs12.serialize_key_and_certificates(b"x", key, own, None, BestAvailableEncryption(b"pass"))
    with pytest.raises(HttpResponseError, match="that this password decrypts"):
        certificates.import_certificate("brought", sealed, password="other")
    assert certificates.import_certificate("brought", sealed, password="pass").cer == made.cer
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + own.public_bytes(Encoding.PEM)
    text = CertificatePolicy("Self", subject="CN=x", content_type="application/x-pem-file")
    assert certificates.import_certificate("pem", pem, policy=text).cer == made.cer


def test_certificate_key_is_usable_but_changes_only_through_certificate(azure, certificates):
    usages = ("digitalSignature", "keyEncipherment")
    made = certificates.begin_create_certificate(
        "signer", CertificatePolicy("Self", subject="CN=signer", key_type="RSA", exportable=False, key_usage=usages)
    ).result()
    keys = azure.make(KeyClient)
    key = keys.get_key("signer", made.properties.version)
    assert (key.id, key.properties.managed) == (made.key_id, True)
    assert key.key_operations == ["sign", "verify", "wrapKey", "unwrapKey"]
    crypto, digest = azure.make(CryptographyClient, made.key_id), hashlib.sha256(b"a letter").digest()
    signature = crypto.sign(SignatureAlgorithm.ps256, digest).signature
    public = x509.load_der_x509_certificate(bytes(made.cer)).public_key()
    public.verify(signature, b"a letter", PSS(MGF1(SHA256()), PSS.DIGEST_LENGTH), SHA256())
    wrapped = crypto.wrap_key(KeyWrapAlgorithm.rsa_oaep, bytes(range(32)))
    assert crypto.unwrap_key(wrapped.algorithm, wrapped.encrypted_key).key == bytes(range(32))
    with pytest.raises(HttpResponseError, match="does not allow the operation decrypt"):
        crypto.decrypt(EncryptionAlgorithm.rsa_oaep, bytes(256))
    alone = base64.b64decode(azure.make(SecretClient).get_secret("signer").value)
    assert pkcs12.load_key_and_certificates(alone, None)[0] is None, "the key stays"
    for change in (keys.begin_delete_key, keys.rotate_key, keys.create_ec_key, keys.update_key_properties):
        with pytest.raises(HttpResponseError) as refused:
            change("signer")
        assert (refused.value.status_code, refused.value.error.innererror["code"]) == (403, "KeyManagedByKeyVault")
    assert [one.version for one in keys.list_properties_of_key_versions("signer")] == [made.properties.version]
    keys.create_ec_key("own-key")
    listed = {one.name: bool(one.managed) for one in keys.list_properties_of_keys(max_page_size=1)}
    assert listed.items() >= {"signer": True, "own-key": False}.items()
    secrets = azure.make(SecretClient)
    assert {one.name for one in secrets.list_properties_of_secrets() if one.managed} >= {"signer"}
    assert [one.version for one in secrets.list_properties_of_secret_versions("signer")] == [made.properties.version]
    with pytest.raises(HttpResponseError, match="belongs to the certificate"):
        secrets.begin_delete_secret("signer")
    with pytest.raises(ResourceExistsError, match="a key with this name"):
        certificates.begin_create_certificate("own-key", policy())
    certificates.begin_delete_certificate("signer").wait()
    with pytest.raises(ResourceExistsError, match="a deleted certificate"):
        keys.create_ec_key("signer")
    certificates.purge_deleted_certificate("signer")


def test_a_deleted_certificate_is_recovered_purged_and_restored(certificates):
    made = certificates.begin_create_certificate("gone", policy()).result()
    backup = certificates.backup_certificate("gone")
    certificates.begin_delete_certificate("gone").wait()
    with pytest.raises(ResourceNotFoundError):
        certificates.get_certificate("gone")
    assert [one.name for one in certificates.list_deleted_certificates()] == ["gone"]
    certificates.begin_recover_deleted_certificate("gone").wait()
    certificates.begin_delete_certificate("gone").wait()
    certificates.purge_deleted_certificate("gone")
    assert certificates.restore_certificate_backup(backup).id == made.id
    assert "gone" in {one.name for one in certificates.list_properties_of_certificates()}


def test_policies_contacts_and_issuers_are_stored(certificates):
    certificates.begin_create_certificate("kept", policy()).result()
    kept = certificates.get_certificate_policy("kept")
    kept.lifetime_actions[:] = [LifetimeAction("AutoRenew", days_before_expiry=30)]
    assert certificates.update_certificate_policy("kept", kept).lifetime_actions[0].days_before_expiry == 30
    assert not certificates.update_certificate_properties("kept", enabled=False).properties.enabled
    people = [CertificateContact(email="amy@example.com", name="Amy")]
    assert certificates.set_contacts(people)[0].email == "amy@example.com"
    assert certificates.get_contacts()[0].name == "Amy"
    certificates.delete_contacts()
    admin = [AdministratorContact(first_name="Amy", email="amy@example.com")]
    issuer = certificates.create_issuer("house", "Holdfast", account_id="web", admin_contacts=admin)
    assert (issuer.account_id, issuer.admin_contacts[0].first_name) == ("web", "Amy")
    made = certificates.begin_create_certificate("by-house", policy("house")).result()
    assert x509.load_der_x509_certificate(bytes(made.cer)).issuer.rfc4514_string() == "CN=Root"
    assert [one.name for one in certificates.list_properties_of_issuers()] == ["house"]
    assert certificates.delete_issuer("house").provider == "Holdfast"


def test_pending_certificates_are_listed_on_every_page_only_on_request(certificates):
    pending = {"unsigned-1", "unsigned-2"}
    for name in pending:
        certificates.begin_create_certificate(name, CertificatePolicy("Unknown", subject="CN=a", key_type="EC")).wait()
    for include_pending, expected in ((True, pending), (False, set())):
        listed = certificates.list_properties_of_certificates(include_pending=include_pending, max_page_size=1)
        assert {item.name for item in listed} & pending == expected
