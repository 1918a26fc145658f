"""A policy's constraints on a parameter also apply to the value that a CSR supplies in its place."""

import ipaddress
import json
from typing import Any, NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from support.node.core_node import CoreNode
from support.node.pki import parsed, pki

from holdfast.proto.errors import PermissionDenied

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]

ROLE = {
    "allow_any_name": True,
    **dict.fromkeys(("allowed_user_ids", "allowed_serial_numbers", "allowed_uri_sans", "allowed_other_sans"), "*"),
}
SIGN = ("sign/r", "issuer/default/sign/r")
VERBATIM = ("sign-verbatim", "issuer/default/sign-verbatim/r")
INTERMEDIATE = ("root/sign-intermediate", "issuer/default/sign-intermediate")


def build_csr() -> str:
    """Return a CSR that has a value for each parameter of the tests."""
    subject = "CN=app.test,SN=17,UID=device-7,UID=admin,O=Shop"
    names = [
        x509.DNSName("app.test"),
        x509.DNSName("db.test"),
        x509.RFC822Name("ada@app.test"),
        x509.IPAddress(ipaddress.ip_address("192.0.2.1")),
        x509.UniformResourceIdentifier("spiffe://app"),
        x509.OtherName(x509.ObjectIdentifier("1.2.3"), b"\x0c\x03ada"),
    ]
    builder = x509.CertificateSigningRequestBuilder(
        x509.Name.from_rfc4514_string(subject, {"SN": NameOID.SERIAL_NUMBER})
    )
    for extension in (
        x509.SubjectAlternativeName(names),
        x509.KeyUsage(True, *[False] * 8),
        x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CODE_SIGNING, x509.ObjectIdentifier("1.2.4")]),
    ):
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).public_bytes(Encoding.PEM).decode()


REQUEST = {"csr": build_csr(), "ttl": "1h"}


class Supplied(NamedTuple):
    """A parameter whose values the CSR supplies, at some routes and with some other parameters."""

    routes: tuple[str, ...]
    name: str
    values: list[str]
    data: dict[str, Any] = {}  # noqa: RUF012  (a NamedTuple's default)


SANS = {
    "alt_names": ["db.test", "ada@app.test"],
    "ip_sans": ["192.0.2.1"],
    "uri_sans": ["spiffe://app"],
    "other_sans": ["1.2.3;UTF8:ada"],
}
CA_SUBJECT = {"common_name": ["app.test"], "organization": ["Shop"], "user_ids": ["admin", "device-7"]}
SUPPLIED = [
    Supplied(SIGN, "common_name", ["app.test"]),
    Supplied(SIGN, "serial_number", ["17"]),
    *(Supplied(SIGN, name, values) for name, values in SANS.items()),
    Supplied(VERBATIM, "key_usage", ["DigitalSignature"]),
    Supplied(VERBATIM, "ext_key_usage", ["CodeSigning"]),
    Supplied(VERBATIM, "ext_key_usage_oids", ["1.2.4"]),
    Supplied(INTERMEDIATE, "common_name", ["app.test"]),
    *(
        Supplied(INTERMEDIATE, name, values, {"use_csr_values": True})
        for name, values in (SANS | CA_SUBJECT | {"key_usage": ["DigitalSignature"]}).items()
    ),
]


async def grant(node: CoreNode, path: str, **constraints: Any) -> str:
    """Return a token that may update the whole mount, with constraints on one path."""
    rules = {"pki/*": {"capabilities": ["update"]}, f"pki/{path}": {"capabilities": ["update"], **constraints}}
    await node.ask("update", "sys/policies/acl/signer", {"policy": json.dumps({"path": rules})})
    return await node.token_by("auth/token/create", {"policies": ["signer"]})


@pytest.mark.parametrize("supplied", SUPPLIED, ids=lambda supplied: f"{supplied.routes[0]} {supplied.name}")
async def test_rule_that_names_a_parameter_restricts_the_value_in_the_csr(supplied: Supplied) -> None:
    node = await pki(ROLE)
    canonical, other = supplied.routes
    data = REQUEST | supplied.data
    for rule_path, path in ((canonical, canonical), (other, other), (canonical, other)):
        for constraints in (
            {"denied_parameters": {supplied.name: supplied.values[-1:]}},
            {"allowed_parameters": {supplied.name: ["other"], "*": []}},
        ):
            with pytest.raises(PermissionDenied, match="CSR"):
                await node.ask("update", f"pki/{path}", data, token=await grant(node, rule_path, **constraints))
    token = await grant(
        node, canonical, allowed_parameters={supplied.name: supplied.values} | {name: [] for name in data}
    )
    assert (await node.ask("update", f"pki/{canonical}", data, token=token))["certificate"]


async def test_csr_cannot_replace_an_allowed_and_required_common_name() -> None:
    node = await pki(ROLE)
    allowed = {"common_name": ["web.test"], "csr": [], "ttl": []}
    token = await grant(node, "sign/r", allowed_parameters=allowed, required_parameters=["common_name"])
    data = REQUEST | {"common_name": "web.test"}
    with pytest.raises(PermissionDenied, match="CSR"):
        await node.ask("update", "pki/sign/r", data, token=token)
    await node.ask("patch", "pki/roles/r", {"use_csr_common_name": False})
    subject = parsed(await node.ask("update", "pki/sign/r", data, token=token)).subject
    assert [item.value for item in subject.get_attributes_for_oid(NameOID.COMMON_NAME)] == ["web.test"]


@pytest.mark.parametrize(("rule_path", "path"), [(SIGN[0], SIGN[0]), (SIGN[1], SIGN[1]), SIGN])
@pytest.mark.parametrize(
    ("constraints", "data", "expected"),
    [
        ({"denied_parameters": {"ttl": ["2h"]}}, {}, ["admin", "device-7"]),
        ({"denied_parameters": {"user_ids": []}}, {}, []),
        ({"denied_parameters": {"user_ids": ["admin"]}}, {}, ["device-7"]),
        ({"allowed_parameters": {"csr": [], "ttl": []}}, {}, []),
        ({"allowed_parameters": {"user_ids": ["device-*"], "*": []}}, {}, ["device-7"]),
        (
            {"required_parameters": ["user_ids"], "allowed_parameters": {"user_ids": ["device-*", []], "*": []}},
            {"user_ids": []},
            ["device-7"],
        ),
    ],
)
async def test_user_id_is_certified_only_if_the_caller_may_send_it(
    rule_path: str, path: str, constraints: dict[str, Any], data: dict[str, Any], expected: list[str]
) -> None:
    node = await pki(ROLE)
    token = await grant(node, rule_path, **constraints)
    response = await node.respond("update", f"pki/{path}", REQUEST | data, token=token)
    assert [item.value for item in parsed(response.data).subject.get_attributes_for_oid(NameOID.USER_ID)] == expected
    assert any("UID" in warning and "policy" in warning for warning in response.warnings) == ("admin" not in expected)


async def test_csr_does_not_supply_a_required_parameter() -> None:
    node = await pki(ROLE)
    token = await grant(node, "sign/r", required_parameters=["user_ids"])
    with pytest.raises(PermissionDenied):
        await node.ask("update", "pki/sign/r", REQUEST, token=token)


async def test_csr_may_repeat_the_values_that_the_request_has() -> None:
    node = await pki(ROLE)
    names = "ada@app.test,app.test,db.test"
    token = await grant(node, "sign/r", allowed_parameters={"*": [], "alt_names": [names]})
    request = REQUEST | {"common_name": "app.test", "alt_names": names}
    assert (await node.ask("update", "pki/sign/r", request, token=token))["certificate"]
