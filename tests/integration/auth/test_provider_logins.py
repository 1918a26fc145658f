"""Logins that a node verifies with a provider, on every node of a real cluster. The in-process tests have the cases."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.processes.running import Running
from support.servers.freeradius import PASSWORD, SECRET, freeradius

from holdfast.client import errors


class TokenSigner:
    """Signs identity tokens with RSA, as Azure and Google do. Every path of `url` returns its public key."""

    url: str

    def __init__(self) -> None:
        self._key = rsa.generate_private_key(65537, 2048)

    def respond(self, _request: ReceivedRequest) -> tuple[int, bytes]:
        key = jwt.algorithms.RSAAlgorithm.to_jwk(self._key.public_key(), as_dict=True)
        return 200, json.dumps({"keys": [key | {"kid": "1"}]}).encode()

    def credentials(self, **claims: str) -> dict[str, str]:
        now = int(time.time())
        times = {"iat": now, "nbf": now, "exp": now + 600}
        return {
            "role": "web",
            "jwt": jwt.encode(times | claims, jwt.Key.load(self._key, "RS256"), headers={"kid": "1"}),
        }


@pytest.fixture(scope="module")
def signer() -> Iterator[TokenSigner]:
    signer = TokenSigner()
    with stub_http_server(signer.respond) as signer.url:
        yield signer


def enable(running: Running, method: str, writes: dict[str, Any]) -> None:
    with running.client() as client:
        client.logical.write(f"sys/auth/{method}", {"type": method})
        for path, data in writes.items():
            client.logical.write(f"auth/{method}/{path}", data)


def check_logins(running: Running, method: str, *, valid: dict[str, str], invalid: dict[str, str]) -> None:
    for address in running.cluster.addresses:
        with running.client(address, token="") as client:
            with pytest.raises(errors.Unauthenticated):
                client.logical.write(f"auth/{method}/login", invalid)
            token = client.logical.write(f"auth/{method}/login", valid).auth["client_token"]
        with running.client(token=token) as client:
            assert client.logical.read("auth/token/lookup-self").data["policies"] == ["default", "web"]


def test_azure_login(running: Running, signer: TokenSigner) -> None:
    config = {"tenant_id": "tenant", "resource": "https://vault.example.com", "jwks_url": f"{signer.url}/keys"}
    role = {"bound_service_principal_ids": "web", "token_policies": "web"}
    enable(running, "azure", {"config": config, "role/web": role})
    claims = {"aud": config["resource"], "iss": "https://sts.windows.net/tenant/", "tid": "tenant", "sub": "subject"}
    valid, invalid = (signer.credentials(oid=principal, **claims) for principal in ("web", "other"))
    check_logins(running, "azure", valid=valid, invalid=invalid)


def test_gcp_login(running: Running, signer: TokenSigner) -> None:
    account = "web@shop.iam.gserviceaccount.com"
    config = {"custom_endpoint": dict.fromkeys(("api", "iam", "crm", "compute"), signer.url)}
    role = {"type": "iam", "bound_service_accounts": account, "token_policies": "web"}
    enable(running, "gcp", {"config": config, "role/web": role})
    valid, invalid = (signer.credentials(sub=account, iss=account, aud=f"vault/{name}") for name in ("web", "other"))
    check_logins(running, "gcp", valid=valid, invalid=invalid)


def test_github_login(running: Running) -> None:
    organization = {"login": "acme", "id": 7}

    def respond(request: ReceivedRequest) -> tuple[int, bytes]:
        is_member = request.headers.get("Authorization") == "Bearer member"
        responses = {
            "/orgs/acme": organization,
            "/user": {"login": "ada", "id": 1},
            "/user/orgs": [organization] if is_member else [],
            "/user/teams": [],
        }
        return 200, json.dumps(responses[request.path.partition("?")[0]]).encode()

    with stub_http_server(respond) as url:
        enable(running, "github", {"config": {"organization": "acme", "base_url": f"{url}/", "token_policies": "web"}})
        check_logins(running, "github", valid={"token": "member"}, invalid={"token": "outsider"})


def test_radius_login(running: Running, tmp_path: Path) -> None:
    with freeradius(tmp_path) as port:
        config = {"host": "127.0.0.1", "port": port, "secret": SECRET}
        enable(running, "radius", {"config": config, "users/ada": {"policies": "web"}})
        valid = {"username": "ada", "password": PASSWORD}
        check_logins(running, "radius", valid=valid, invalid=valid | {"password": "wrong"})
