"""An empty or mistyped field, or an empty path segment, of an Azure request does no more than the right one does."""

import base64
import inspect
import json
from collections.abc import Iterator
from typing import Any, NamedTuple, Self

import pytest
from azure.keyvault.certificates._generated._operations import _operations as certificate_routes
from azure.keyvault.keys._generated._operations import _operations as key_routes
from azure.keyvault.secrets._generated._operations import _operations as secret_routes
from cryptography import x509
from msgspec import inspect as types
from support.clients.azure_in_process import new_vault
from support.inputs.empty_values import BLANK, EMPTY, Location, format_location, replaced
from support.inputs.slips import mistype_document

from holdfast.gateways.azure.requests import AzureRequest

PAST = 1_000_000_000
VERIFYING_KEY = {"kty": "EC", "key_ops": ["verify"]}
POLICY = {
    "issuer": {"name": "Self"},
    "key_props": {"kty": "EC", "exportable": False},
    "x509_props": {
        "subject": "CN=app",
        "sans": {"dns_names": ["app.example.org"]},
        "ekus": ["1.3.6.1.5.5.7.3.2"],
        "key_usage": ["keyAgreement"],
        "validity_months": 1,
    },
    "lifetime_actions": [{"trigger": {"days_before_expiry": 9}, "action": {"action_type": "AutoRenew"}}],
}
ROTATION = {
    "attributes": {"expiryTime": "P90D"},
    "lifetimeActions": [{"trigger": {"timeAfterCreate": "P30D"}, "action": {"type": "Rotate"}}],
}
DIGEST = {"alg": "ES256", "value": "A" * 43}


class Write(NamedTuple):
    """A request that restricts its object. is_new: the object does not exist before."""

    method: str
    path: str
    body: dict[str, Any]
    is_new: bool = False


SECRET = Write("PUT", "/secrets/{}", {"value": "text", "attributes": {"enabled": False, "exp": PAST}}, is_new=True)
KEY = Write("POST", "/keys/{}/create", VERIFYING_KEY, is_new=True)
ENCRYPTING_KEY = {"kty": "oct", "k": "A" * 43, "key_ops": ["decrypt"]}
CERTIFICATE = Write("POST", "/certificates/{}/create", {"policy": POLICY}, is_new=True)
WRITES = {
    "new secret": SECRET,
    "changed secret": Write("PATCH", "/secrets/{}", {"attributes": {"enabled": False}}),
    "new key": KEY,
    "new expired key": KEY._replace(body={"kty": "EC", "attributes": {"exp": PAST}}),
    "imported key": Write("PUT", "/keys/{}", {"key": ENCRYPTING_KEY}, is_new=True),
    "changed key": Write("PATCH", "/keys/{}", {"key_ops": ["verify"]}),
    "rotation policy": Write("PUT", "/keys/{}/rotationpolicy", ROTATION),
    "new certificate": CERTIFICATE,
    "changed certificate": Write("PATCH", "/certificates/{}", {"policy": POLICY}),
    "certificate policy": Write("PATCH", "/certificates/{}/policy", POLICY),
}
CREATIONS = {"secrets": SECRET, "keys": KEY, "certificates": CERTIFICATE}
SAMPLED = ("new secret", "new key", "certificate policy")

CLEARING = ("key_ops=[]", "ekus=[]", "key_usage=[]", "lifetimeActions=[]", 'expiryTime=""')
"""How the cases end in which an empty value means "none"."""


class Vault:
    async def create(self) -> Self:
        self.azure = await new_vault()
        self.count = 0
        return self

    async def attempt(self, write: Write, body: Any) -> set[str] | None:
        """Send a write to an object of its own, and return what the object then allows; None if nothing changed."""
        self.count += 1
        name, kind = f"object{self.count}", write.path.split("/")[1]
        if not write.is_new:
            creation = CREATIONS[kind]
            await self.azure.ok(creation.method, creation.path.format(name), creation.body)
        writes = len(self.azure.node.consensus.proposed)
        status, response = await self.azure(write.method, write.path.format(name), body)
        assert status != 500, (body, response)
        if status >= 400 and len(self.azure.node.consensus.proposed) == writes:
            return None
        if kind == "certificates" and not write.is_new:  # the next version follows the policy
            await self.azure("POST", f"/certificates/{name}/create")
        return await self.observe(name)

    async def observe(self, name: str) -> set[str]:
        uses = {
            "signs": ("POST", f"/keys/{name}//sign", DIGEST),
            "encrypts": ("POST", f"/keys/{name}//encrypt", {"alg": "A256GCM", "value": "AAAA"}),
        }
        rights = {right for right, request in uses.items() if (await self.azure(*request))[0] == 200}
        status, secret = await self.azure("GET", f"/secrets/{name}")
        rights |= {"is readable"} if status == 200 and not secret.get("managed") else set()
        status, rotation = await self.azure("GET", f"/keys/{name}/rotationpolicy")
        if status == 200:
            rights |= {f"has no {part}" for part in ("attributes", "lifetimeActions") if not rotation[part]}
        status, bundle = await self.azure("GET", f"/certificates/{name}")
        if status == 200 and bundle.get("cer"):
            certificate = x509.load_der_x509_certificate(base64.b64decode(bundle["cer"]))
            extensions = {type(extension.value) for extension in certificate.extensions}
            rights |= {f"has no {kind.__name__}" for kind in {x509.KeyUsage, x509.ExtendedKeyUsage} - extensions}
            rights.add(f"lasts {certificate.not_valid_after_utc - certificate.not_valid_before_utc}")
            rights |= {"is exportable"} if bundle["policy"]["key_props"]["exportable"] else set()
        return rights


def find_fields(kind: types.Type, body: Any, location: Location = ()) -> Iterator[Location]:
    """Yield the location of each field of a body's type, and of each entry that the body has."""
    if location:
        yield location
    if isinstance(kind, types.UnionType):
        [kind] = [option for option in kind.types if not isinstance(option, types.NoneType)]
    if isinstance(kind, types.StructType):
        for field in kind.fields:
            yield from find_fields(field.type, (body or {}).get(field.encode_name), (*location, field.encode_name))
    elif isinstance(kind, types.VarTupleType) and body:
        yield from find_fields(kind.item_type, body[0], (*location, 0))
    elif isinstance(kind, types.DictType):
        for key, member in (body or {}).items():
            yield from find_fields(kind.value_type, member, (*location, key))


each_write = pytest.mark.parametrize(
    "case", [pytest.param(name, marks=() if name in SAMPLED else pytest.mark.exhaustive) for name in WRITES]
)


@each_write
async def test_empty_field_widens_no_request(case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    write, vault = WRITES[case], await Vault().create()
    forms: dict[bytes, type] = {}
    decode = AzureRequest.parameters
    with monkeypatch.context() as patch:  # learn which type the gateway decodes the body as
        patch.setattr(AzureRequest, "parameters", lambda self, form: decode(self, forms.setdefault(self.body, form)))
        allowed = await vault.attempt(write, write.body)
    assert allowed is not None
    wider = {}
    for location in find_fields(types.type_info(forms[json.dumps(write.body).encode()]), write.body):
        for value in (*EMPTY, *BLANK, []):
            is_omission = value is None and isinstance(location[-1], str)
            rights = None if is_omission else await vault.attempt(write, replaced(write.body, location, value))
            if rights and rights - allowed:
                wider[f"{format_location(location)}={json.dumps(value)}"] = rights - allowed
    assert not {name: rights for name, rights in wider.items() if not name.endswith(CLEARING)}


@each_write
async def test_slip_widens_no_request(case: str) -> None:
    write, vault = WRITES[case], await Vault().create()
    allowed = await vault.attempt(write, write.body)
    assert allowed is not None
    wider = {}
    for slip, variant in mistype_document(write.body):
        if rights := (await vault.attempt(write, variant) or set()) - allowed:
            wider[slip] = rights
    assert not wider


@each_write
async def test_repeated_request_widens_nothing(case: str) -> None:
    write, vault = WRITES[case], await Vault().create()
    allowed = await vault.attempt(write, write.body)
    status, _ = await vault.azure(write.method, write.path.format(f"object{vault.count}"), write.body)
    assert status < 500
    assert await vault.observe(f"object{vault.count}") == allowed


async def test_member_that_is_not_misspelled_is_ignored() -> None:
    azure = await new_vault()
    await azure.ok("PUT", "/keys/app", {"key": ENCRYPTING_KEY | {"kid": "app"}, "hsm": False, "ofANewerSdk": True})


def find_routes() -> Iterator[tuple[str, str]]:
    """Yield the method and the path of each request of Azure's SDKs that names an object."""
    for module in (secret_routes, key_routes, certificate_routes):
        for name, build in inspect.getmembers(module, inspect.isfunction):
            segments = [one for one in inspect.signature(build).parameters if one.endswith(("_name", "_version"))]
            if name.startswith("build_") and segments:
                request = build(**{one: "VERSION" if one.endswith("_version") else "NAME" for one in segments})
                yield request.method, request.url.partition("?")[0]


async def test_empty_name_reaches_no_object() -> None:
    azure = await new_vault()
    # An empty segment must not make the next one the name.
    routes = set(find_routes())
    words = {"latest", *(path.split("NAME/")[1].split("/")[0] for _, path in routes if "NAME/" in path)} - {"VERSION"}
    for name in words:
        await azure.ok("PUT", f"/secrets/{name}", {"value": "text"})
        await azure.node.ask("update", f"transit/keys/{name}", {"type": "ecdsa-p256"})
    await azure.ok("POST", "/certificates/app/create", CERTIFICATE.body)
    body = SECRET.body | VERIFYING_KEY | DIGEST | CERTIFICATE.body | {"key": ENCRYPTING_KEY}
    writes = len(azure.node.consensus.proposed)
    served = set()
    for method, route in sorted(routes):
        for version in ("", "latest"):
            path = route.replace("NAME", "").replace("VERSION", version)
            status, response = await azure(method, path, body)
            assert status != 500, (method, path, response)
            if status < 400 and "nextLink" not in (response or {}):  # a path without a name is a list, as in Azure
                served.add(f"{method} {path}")
    assert not served
    assert len(azure.node.consensus.proposed) == writes
