"""Each writable field in the Azure SDK's models is read back, or the manual says that it is not."""

import base64
import sys
import typing
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, NamedTuple

import pytest
from azure.keyvault.certificates._generated import models as certificates
from azure.keyvault.keys._generated import models as keys
from azure.keyvault.secrets._generated import models as secrets
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from support.clients.azure_in_process import Azure, new_vault
from support.clients.cloud_read_back import NO_EFFECT, REJECTED, documented_exceptions, is_within, value_at, with_value

EXCEPTIONS = documented_exceptions("azure-key-vault")
KEY = ec.generate_private_key(ec.SECP256R1())


def sign(public_key: Any) -> x509.Certificate:
    name = x509.Name.from_rfc4514_string("CN=base")
    validity = datetime(2020, 1, 1, tzinfo=UTC), datetime(2040, 1, 1, tzinfo=UTC)
    return x509.CertificateBuilder(name, name, public_key, 1, *validity).sign(KEY, hashes.SHA256())


PEM = serialization.Encoding.PEM
BUNDLE = KEY.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()) + sign(
    KEY.public_key()
).public_bytes(PEM)
POLICY = {"issuer": {"name": "Self"}, "key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=base"}}


class Write(NamedTuple):
    """A request. kind: the manual's name for its body. after: the request that creates its object."""

    kind: str
    method: str
    path: str
    body: dict[str, Any]
    after: Write | None = None

    async def send(self, azure: Azure, name: str, body: dict[str, Any]) -> tuple[int, Any]:
        if self.after is not None:
            created = await azure.ok(self.after.method, self.after.path.format(name), self.after.body)
            if self.path.endswith("/merge"):
                signed = sign(x509.load_der_x509_csr(base64.b64decode(created["csr"])).public_key())
                body = body | {"x5c": [base64.b64encode(signed.public_bytes(serialization.Encoding.DER)).decode()]}
        return await azure(self.method, self.path.format(name), body)

    async def read(self, azure: Azure, name: str) -> dict[str, Any]:
        path = self.path.format(name).removesuffix("/create").removesuffix("/import").removesuffix("/pending/merge")
        status, found = await azure("GET", path)
        if status == 403:  # a disabled secret can only be listed
            [found] = (await azure.ok("GET", f"{path}/versions"))["value"]
        key = found.get("key", {})
        if "n" in key:
            modulus, exponent = (int.from_bytes(base64.urlsafe_b64decode(key[part] + "==")) for part in "ne")
            key = key | {"key_size": modulus.bit_length(), "public_exponent": exponent}
        return key | found


SECRET = Write("secret", "PUT", "/secrets/{}", {"value": "base"})
NEW_KEY = Write("key", "POST", "/keys/{}/create", {"kty": "EC"})
CERTIFICATE = Write("certificate", "POST", "/certificates/{}/create", {"policy": POLICY})
PENDING = CERTIFICATE._replace(body={"policy": POLICY | {"issuer": {"name": "Unknown"}}})
ISSUER = Write("issuer", "PUT", "/certificates/issuers/{}", {"provider": "base"})
WRITES = {
    secrets.SecretSetParameters: SECRET,
    secrets.SecretUpdateParameters: Write("secret", "PATCH", "/secrets/{}", {}, SECRET),
    keys.KeyCreateParameters: NEW_KEY,
    keys.KeyImportParameters: Write("key", "PUT", "/keys/{}", {"key": {"kty": "oct", "k": "A" * 43}}),
    keys.KeyUpdateParameters: Write("key", "PATCH", "/keys/{}", {}, NEW_KEY),
    keys.KeyRotationPolicy: Write(
        "rotation", "PUT", "/keys/{}/rotationpolicy", {"attributes": {"expiryTime": "P900D"}}, NEW_KEY
    ),
    certificates.CertificateCreateParameters: CERTIFICATE,
    certificates.CertificateImportParameters: Write(
        "certificate", "POST", "/certificates/{}/import", {"value": BUNDLE.decode()}
    ),
    certificates.CertificateUpdateParameters: Write("certificate", "PATCH", "/certificates/{}", {}, CERTIFICATE),
    certificates.CertificateMergeParameters: Write(
        "certificate", "POST", "/certificates/{}/pending/merge", {}, PENDING
    ),
    certificates.CertificatePolicy: Write("certificate.policy", "PATCH", "/certificates/{}/policy", {}, CERTIFICATE),
    certificates.CertificateIssuerSetParameters: ISSUER,
    certificates.CertificateIssuerUpdateParameters: ISSUER._replace(method="PATCH", body={}, after=ISSUER),
    certificates.Contacts: Write(
        "contacts", "PUT", "/certificates/contacts", {"contacts": [{"email": "a@example.org"}]}
    ),
}
NOT_SETTINGS = ("Restore", "KeyOperations", "KeySign", "KeyVerify", "KeyRelease", "SecureKey", "IssuerParameters")
"""Parts of the names of the other request models, which store no settings or are nested."""

MATERIAL = {
    *(f"key.key.{part}" for part in ("kty", "crv", "n", "e", "d", "dp", "dq", "qi", "p", "q", "k", "x", "y")),
    *("key.Hsm", "certificate.value", "certificate.pwd", "certificate.x5c.0"),
}
"""Fields that cannot vary alone or need an HSM. The tests with real clients use the imported keys instead."""

SAMPLES = {
    "kty": "RSA",
    "crv": "P-384",
    "key_size": 3072,
    "public_exponent": 65537,
    "key.key_ops.0": "encrypt",
    "key_ops.0": "verify",
    "expiryTime": "P2Y",
    "timeAfterCreate": "P3M",
    "timeBeforeExpiry": "P1M",
    "action.type": "Rotate",
    "action_type": "AutoRenew",
    "contentType": "application/x-pem-file",
    "subject": "CN=sample, O=Example",
    "ekus.0": "1.3.6.1.5.5.7.3.3",
    "key_usage.0": "keyAgreement",
    "emails.0": "amy@example.org",
    "uris.0": "spiffe://example.org/app",
    "ipAddresses.0": "192.0.2.1",
    "issuer.name": "Self",
}
"""Values for the fields that accept less than their type says, by the end of their path."""

BY_TYPE = {
    str: ["sample.example.org"],
    bytes: ["c2FtcGxl"],
    int: [9],
    bool: [True, False],
    datetime: [1_900_000_000],
    dict: [{"a": "b"}],
}

CONTEXT = {
    "key_size": ("kty", "RSA"),
    "public_exponent": ("kty", "RSA"),
    "trigger.timeAfterCreate": ("action.type", "Rotate"),
    "trigger.timeBeforeExpiry": ("action.type", "Rotate"),
    "action.type": ("trigger.timeAfterCreate", "P9D"),
    "trigger.lifetime_percentage": ("action.action_type", "AutoRenew"),
    "trigger.days_before_expiry": ("action.action_type", "AutoRenew"),
    "action.action_type": ("trigger.days_before_expiry", 9),
}
"""The neighboring field that must accompany a field."""


def leaves(kind: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the path and each sample value of the writable scalars in a type."""
    origin = typing.get_origin(kind)
    if origin in (typing.Union, list):
        yield from leaves(typing.get_args(kind)[0], f"{path}.0" if origin is list else path)
    elif (origin or kind) in BY_TYPE:
        samples = [value for end, value in SAMPLES.items() if path.endswith(f".{end}")][:1]
        yield from ((path[1:], value) for value in samples or BY_TYPE[origin or kind])
    else:
        hints = typing.get_type_hints(kind, localns={"_models": sys.modules[kind.__module__.rpartition(".")[0]]})
        for name, field in kind({})._attr_to_rest_field.items():
            if field._visibility != ["read"]:
                yield from leaves(hints[name], f"{path}.{field._rest_name}")


@pytest.mark.parametrize("model", WRITES, ids=lambda model: model.__name__)
async def test_written_fields_are_read_back(model: type) -> None:
    azure = await new_vault()
    write = WRITES[model]
    wrong = {}
    for number, (path, value) in enumerate(leaves(model)):
        name = f"{write.kind}.{path}"
        expected = next((EXCEPTIONS[parent] for parent in EXCEPTIONS if is_within(name, parent)), "read back")
        is_imported = write.path.endswith("/import") and path.endswith(("kty", "key_size", "crv"))
        if name in MATERIAL or is_imported or (expected == REJECTED and value is False):
            continue
        body = with_value(write.body, path, value)
        for end, (neighbor, setting) in CONTEXT.items():
            if path.endswith(end):
                body = with_value(body, path.removesuffix(end) + neighbor, setting)
        status, response = await write.send(azure, f"object{number}", body)
        if status >= 400:
            actual = REJECTED if response["error"]["code"] == "NotSupported" else str(response)
        else:
            actual = "read back" if value_at(await write.read(azure, f"object{number}"), path) == value else NO_EFFECT
        if actual != expected:
            wrong[path, str(value)] = actual
    assert not wrong, str(wrong)


def test_every_request_model_is_checked_and_every_exception_exists() -> None:
    models = {
        name for module in (secrets, keys, certificates) for name in module.__all__ if name.endswith("Parameters")
    }
    unchecked = models - {model.__name__ for model in WRITES}
    assert not [name for name in unchecked if not any(part in name for part in NOT_SETTINGS)]
    fields = [f"{write.kind}.{path}" for model, write in WRITES.items() for path, _ in leaves(model)]
    assert not [name for name in (*EXCEPTIONS, *MATERIAL) if not any(is_within(field, name) for field in fields)]


async def test_empty_lists_clear_parts_of_a_certificate_policy() -> None:
    azure = await new_vault()
    names = {"dns_names": ["a.example.org"], "upns": ["amy@example.org"]}
    await azure.ok("POST", "/certificates/a/create", {"policy": with_value(POLICY, "x509_props.sans", names)})
    cleared = {"lifetime_actions": [], "x509_props": {"sans": {"dns_names": [], "upns": []}}}
    policy = await azure.ok("PATCH", "/certificates/a/policy", cleared)
    assert (policy["lifetime_actions"], policy["x509_props"]["sans"]) == ([], {})


async def test_rotation_policy_follows_a_change_through_another_protocol() -> None:
    azure = await new_vault()
    await azure.ok("POST", "/keys/a/create", NEW_KEY.body)
    action = {"trigger": {"timeBeforeExpiry": "P1M"}, "action": {"type": "Rotate"}}
    await azure.ok("PUT", "/keys/a/rotationpolicy", {"attributes": {"expiryTime": "P1Y"}, "lifetimeActions": [action]})
    await azure.node.ask("update", "transit/keys/a/config", {"version_ttl": "9600h"})
    policy = await azure.ok("GET", "/keys/a/rotationpolicy")
    assert policy["lifetimeActions"][0]["trigger"] == {"timeAfterCreate": "P335D"}
    assert policy["attributes"] == {"expiryTime": "P400D"}
