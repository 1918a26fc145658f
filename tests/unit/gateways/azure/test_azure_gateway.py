"""The Azure gateway without a network: vault selection, and requests that the SDKs cannot send."""

import json
import os
from typing import Any
from urllib.parse import quote

import pytest
from support.clients.azure_in_process import new_vault
from support.node.core_node import CoreNode
from support.node.gateway import Meter

from holdfast.cluster.runtime import Runtime
from holdfast.core.request import Request, Response
from holdfast.gateways.asgi import Event
from holdfast.gateways.azure.config import AzureConfig, resolve_host
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.azure.jwk import Jwk, private
from holdfast.gateways.azure.keys import Use
from holdfast.gateways.azure.requests import is_azure_path
from holdfast.gateways.azure.token_renewal import choose_challenge
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.proto.errors import InvalidArgument, NotFound

VERSION = "api-version=7.6"
ASSERTION = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"


async def told(
    node: Any,
    method: str,
    path: str,
    body: bytes = b"",
    *,
    host: str = "prod.vault.example.com",
    token: str | None = None,
    places: AzureConfig | None = None,
) -> tuple[int, dict[str, str], Any]:
    """Return the status, headers and JSON body of a response."""
    sent = list[Event]()

    async def receive() -> Event:
        return {"type": "http.request", "body": body, "more_body": False}

    async def send(event: Event) -> None:
        sent.append(event)

    path, _, query = path.partition("?")
    bearer = node.token if token is None else token
    headers = [(b"host", host.encode()), *([(b"authorization", f"Bearer {bearer}".encode())] if bearer else [])]
    scope = {
        "method": method,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "headers": headers,
        "extensions": {},
    }
    interceptor = Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail))
    authenticate = getattr(node.core, "authenticate", None)  # the stubs get no large body
    await AzureGateway(interceptor, node.core.handle, authenticate, places or AzureConfig())(scope, receive, send)
    found = {name.decode(): value.decode() for name, value in sent[0]["headers"]}
    return sent[0]["status"], found, json.loads(sent[1]["body"] or b"null")


async def test_missing_token_gets_authentication_challenge() -> None:
    node = await CoreNode().bootstrap()
    for token in ("", "unknown"):
        status, headers, body = await told(node, "GET", f"/secrets/db?{VERSION}", token=token)
        assert (status, body["error"]["code"]) == (401, "Unauthorized")
        challenge, _, claims = headers["www-authenticate"].partition(', error="insufficient_claims", claims=')
        assert challenge == (
            'Bearer authorization="https://prod.vault.example.com/adfs", resource="https://vault.example.com"'
        )
        assert bool(claims) == bool(token), "only a request for claims makes a client replace its cached token"


@pytest.mark.parametrize("language", ["java", "python"])
@pytest.mark.parametrize("token", ["", "hfs.lost", "eyJh.eyJz.c2ln"])
def test_only_java_client_with_a_lost_token_gets_a_new_resource(language: str, token: str) -> None:
    host = resolve_host("prod.vault.example.com", AzureConfig())
    headers = [(b"authorization", f"Bearer {token}".encode()), (b"user-agent", f"azsdk-{language}-keyvault".encode())]
    first, second = (choose_challenge(host, headers, os.urandom) for _ in range(2))
    assert (first != second) == ((language, token) == ("java", "hfs.lost"))


@pytest.mark.parametrize(("exponent", "status"), [(0, 200), (3, 400)])
async def test_zero_selects_the_default_public_exponent(exponent: int, status: int) -> None:
    azure = await new_vault()
    assert (await azure("POST", "/keys/java/create", {"kty": "RSA", "public_exponent": exponent}))[0] == status


class Listening:
    """A fake node that records its requests."""

    token = ""

    def __init__(self) -> None:
        self.core = self
        self.asked: list[Request] = []

    async def handle(self, request: Request) -> Response:
        self.asked.append(request)
        return Response(auth={"client_token": "hfs.made", "lease_duration": 0})


@pytest.mark.parametrize(
    ("form", "path", "data"),
    [
        ("client_id=r&client_secret=s%2B", "auth/approle/login", {"role_id": "r", "secret_id": "s+"}),
        (
            f"client_id=r&client_assertion=a.b.c&client_assertion_type={quote(ASSERTION)}",
            "auth/jwt/login",
            {"role": "r", "jwt": "a.b.c"},
        ),
    ],
    ids=["secret", "assertion"],
)
async def test_login_issues_token(form: str, path: str, data: dict[str, str]) -> None:
    node, places = Listening(), AzureConfig(domain="vault.example.com")
    body = f"grant_type=client_credentials&scope=x&{form}".encode()
    status, _, answer = await told(node, "POST", "/adfs/oauth2/token", body, places=places)
    assert (status, answer["access_token"], answer["token_type"]) == (200, "hfs.made", "Bearer")
    assert answer["expires_in"] > 300  # or clients would ask for another with each request
    [asked] = node.asked
    assert (asked.path, asked.data, asked.namespace) == (path, data, "prod")


async def test_login_pending_mfa_returns_no_empty_token() -> None:
    class Waiting(Listening):
        async def handle(self, request: Request) -> Response:
            await super().handle(request)
            return Response(auth={"client_token": "", "lease_duration": 0, "mfa_requirement": {}})

    form = b"grant_type=client_credentials&client_id=r&client_secret=s"
    status, _, answer = await told(Waiting(), "POST", "/adfs/oauth2/token", form)
    assert (status, answer["error"]) == (401, "invalid_client")
    assert "requires MFA" in answer["error_description"]


async def test_password_grant_is_rejected() -> None:
    node = Listening()
    status, _, answer = await told(
        node, "POST", "/adfs/oauth2/token", b"grant_type=password&username=a&password=s3cr3t"
    )
    assert (status, answer["error"], node.asked) == (400, "invalid_request", [])
    assert "s3cr3t" not in json.dumps(answer)


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("GET", "/secrets/db", b"", 400),
        ("GET", "/secrets/db?api-version=1.0", b"", 400),
        ("GET", f"/secrets?{VERSION}&maxresults=0", b"", 400),
        ("GET", f"/secrets?{VERSION}&$skiptoken=s3cr3t", b"", 400),
        ("PUT", f"/secrets/db?{VERSION}", b'{"value": 1}', 400),
        ("PUT", f"/secrets/db?{VERSION}", b'{"value": "s3cr3t', 400),
        ("PUT", f"/secrets/db?{VERSION}", b'{"value": "x", "attributes": {"exp": 1e99}}', 400),
        ("PUT", f"/secrets/db?{VERSION}", b"[" * 100_000, 400),
        ("PUT", f"/secrets/%ff?{VERSION}", b'{"value": "x"}', 400),
        ("PUT", f"/secrets/..?{VERSION}", b'{"value": "x"}', 400),
        ("TRACE", f"/secrets/db?{VERSION}", b"", 501),
        ("GET", f"/secrets/s3cr3t?{VERSION}", b"", 404),
        ("GET", f"/keys/db?{VERSION}", b"", 404),
    ],
)
async def test_invalid_request_gets_azure_error_without_echo(method: str, path: str, body: bytes, status: int) -> None:
    node = await CoreNode().bootstrap()
    found, _, answer = await told(node, method, path, body)
    assert found == status
    assert answer["error"].keys() >= {"code", "message"}
    assert "s3cr3t" not in json.dumps(answer)


async def test_byte_order_mark_and_unicode_are_accepted() -> None:
    node = await CoreNode().bootstrap()
    status, _, made = await told(node, "PUT", f"/secrets/a%2Fb?{VERSION}", '\ufeff{"value": "grün 🔑"}'.encode())
    assert (status, made["id"].rpartition("/")[0]) == (200, "https://prod.vault.example.com/secrets/a%2Fb")
    for path in ("a%2Fb", "a%252Fb"):  # as written, and as clients send the name that an id holds
        assert (await told(node, "GET", f"/secrets/{path}?{VERSION}"))[2]["value"] == "grün 🔑"
    assert (await node.ask("read", "secret/data/a/b"))["data"] == {"value": "grün 🔑"}


async def test_kv_v1_mount_is_not_written() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    places = AzureConfig(secrets="plain")
    for method, path in (("PUT", "db"), ("DELETE", "db"), ("PATCH", "db/1"), ("POST", "db/backup"), ("GET", "db")):
        status, _, _ = await told(node, method, f"/secrets/{path}?{VERSION}", b'{"value": "x"}', places=places)
        assert status >= 400
    with pytest.raises(NotFound):
        await node.ask("list", "plain")


async def test_sealed_node_returns_retry_after() -> None:
    node = await CoreNode().bootstrap()
    node.sealed = True
    status, headers, _ = await told(node, "GET", f"/secrets/db?{VERSION}")
    assert (status, headers["retry-after"]) == (503, "1")


async def test_subdomains_are_separate_vaults() -> None:
    node = await CoreNode().bootstrap()
    places = AzureConfig(domain="vault.example.com")
    await node.ask("update", "sys/namespaces/prod")
    await node.ask("update", "sys/mounts/secret", {"type": "kv"}, namespace="prod")
    await told(node, "PUT", f"/secrets/db?{VERSION}", b'{"value": "of prod"}', places=places)
    assert (await node.ask("read", "secret/data/db", namespace="prod"))["data"] == {"value": "of prod"}
    status, _, _ = await told(node, "GET", f"/secrets/db?{VERSION}", host="node-1.example.com", places=places)
    assert status == 404


@pytest.mark.parametrize(
    ("host", "resource", "namespace"),
    [
        ("Shop.Vault.example.com:8200", "https://vault.example.com:8200", "shop"),
        ("eu.shop.vault.example.com", "https://vault.example.com", "shop/eu"),
        ("shop.vault.example.com.", "https://vault.example.com", "shop"),
        ("vault.example.com", "https://example.com", ""),
        ("127.0.0.1:8200", "https://0.0.1:8200", ""),
        ("localhost", "https://localhost", ""),
    ],
)
def test_hostname_selects_vault(host: str, resource: str, namespace: str) -> None:
    place = resolve_host(host, AzureConfig(domain="vault.example.com"))
    assert (place.url, place.resource, place.namespace) == (f"https://{host}", resource, namespace)


@pytest.mark.parametrize("host", ["", 'a"b', "a b", "a\r\nb"])
def test_name_that_would_corrupt_response_is_rejected(host: str) -> None:
    with pytest.raises(InvalidArgument):
        resolve_host(host, AzureConfig())


@pytest.mark.parametrize(
    ("path", "azures"),
    [
        ("/secrets", True),
        ("/keys/a//encrypt", True),
        ("/deletedcertificates/a", True),
        ("/adfs/oauth2/token", True),
        ("/adfs/.well-known/openid-configuration", True),
        ("/secretsmanager", False),
        ("/", False),
    ],
)
def test_azure_paths_are_recognized(path: str, azures: bool) -> None:
    assert is_azure_path(path) is azures


def test_repr_hides_plaintext() -> None:
    assert "text" not in repr(Use(alg="RSA-OAEP", value="text", aad="text"))


def test_oversized_key_numbers_are_rejected_before_computation() -> None:
    with pytest.raises(InvalidArgument, match="too long"):
        private(Jwk(kty="RSA", n="A" * 3000, e="AQAB"))


async def test_rotation_policy_without_period_is_rejected() -> None:
    node = await CoreNode().bootstrap()
    body = json.dumps({"attributes": {"expiryTime": 5, "created": 1}}).encode()
    assert (await told(node, "PUT", f"/keys/k/rotationpolicy?{VERSION}", body))[0] == 400


async def test_secret_responses_include_recovery_level() -> None:
    node = await CoreNode().bootstrap()
    for protected, level, days in ((False, "Recoverable+Purgeable", 90), (True, "Recoverable", 30)):
        await node.ask("update", "secret/config", {"recovery_window": f"{days}d", "purge_protection": protected})
        answers = [
            await told(node, *asked)
            for asked in (
                ("PUT", f"/secrets/db?{VERSION}", b'{"value": "x"}'),
                ("GET", f"/secrets/db?{VERSION}"),
                ("PATCH", f"/secrets/db?{VERSION}", b"{}"),
                ("DELETE", f"/secrets/db?{VERSION}"),
                ("GET", f"/deletedsecrets/db?{VERSION}"),
                ("POST", f"/deletedsecrets/db/recover?{VERSION}"),
            )
        ]
        listed = (await told(node, "GET", f"/secrets?{VERSION}"))[2]["value"]
        for attributes in [body["attributes"] for _, _, body in answers] + [one["attributes"] for one in listed]:
            assert (attributes["recoveryLevel"], attributes["recoverableDays"]) == (level, days)
