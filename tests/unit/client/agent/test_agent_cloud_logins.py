"""The `azure` and `gcp` methods, with an injected transport. Nothing is sent."""

import json
from collections.abc import Mapping
from typing import Any
from unittest import mock

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from holdfast.client.agent import cloud_logins
from holdfast.client.agent.login import AutoAuth
from holdfast.client.agent.settings import Method
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.common.http import Response
from holdfast.common.tls import VERIFY_FLAGS


class Cloud:
    """Returns its responses in order, and records the requests."""

    def __init__(self, *responses: Any, status: int = 200) -> None:
        self._responses, self._status = iter(responses), status
        self.requests: list[tuple[str, Mapping[str, str], bytes | None]] = []

    def __call__(self, _method: str, url: str, headers: Mapping[str, str], body: bytes | None) -> Response:
        self.requests.append((url, headers, body))
        response = next(self._responses)
        return Response(self._status, {}, response if isinstance(response, bytes) else json.dumps(response).encode())


def test_azure_sends_the_token_of_the_chosen_identity_and_the_names_of_the_machine() -> None:
    machine = {"name": "vm", "vmScaleSetName": "", "resourceGroupName": "g", "subscriptionId": "s"}
    cloud = Cloud({"compute": machine}, {"access_token": "t"})
    data = cloud_logins.azure({"role": "web", "resource": "https://r/", "client_id": "c"}, cloud)
    names = {"vm_name": "vm", "vmss_name": "", "resource_group_name": "g", "subscription_id": "s"}
    assert data == {"role": "web", "jwt": "t", **names}
    url, headers, _ = cloud.requests[1]
    assert url.endswith(
        "/metadata/identity/oauth2/token?api-version=2021-02-01&resource=https%3A%2F%2Fr%2F&client_id=c"
    )
    assert headers == {"Metadata": "true"}


def test_gce_sends_a_full_identity_token_for_the_role() -> None:
    cloud = Cloud(b"t\n")
    assert cloud_logins.gcp({"type": "gce", "role": "web"}, cloud) == {"role": "web", "jwt": "t"}
    [(url, headers, _)] = cloud.requests
    assert url.endswith("/service-accounts/default/identity?audience=http%3A%2F%2Fvault%2Fweb&format=full")
    assert headers == {"Metadata-Flavor": "Google"}


def test_iam_signs_a_jwt_for_the_service_account_of_the_credentials() -> None:
    key = rsa.generate_private_key(65537, 2048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    account = {"type": "service_account", "client_email": "a@p.example", "token_uri": "https://token.invalid"}
    credentials = json.dumps(account | {"private_key": key.decode(), "project_id": "p"})
    cloud = Cloud({"access_token": "access", "expires_in": 3600}, {"signedJwt": "t"})
    assert cloud_logins.gcp({"type": "iam", "role": "web", "credentials": credentials}, cloud)["jwt"] == "t"
    url, headers, body = cloud.requests[1]
    assert (url.rpartition("/")[2], headers["Authorization"]) == ("a@p.example:signJwt", "Bearer access")
    claims = json.loads(json.loads(body)["payload"])
    assert (claims["sub"], claims["aud"]) == ("a@p.example", "http://vault/web")


@pytest.mark.parametrize("cloud", [Cloud(b"hidden", status=400), Cloud(b"hidden"), Cloud({"compute": "hidden"}, {})])
def test_bad_response_raises_error_without_echo(cloud: Cloud) -> None:
    with pytest.raises(LocalError) as failure:
        cloud_logins.azure({"role": "web", "resource": "r"}, cloud)
    assert "hidden" not in failure.value.message


def test_without_a_token_file_the_settings_of_vault_agent_are_required() -> None:
    with pytest.raises(LocalError, match="azure needs resource"):
        AutoAuth(Method("azure", "azure", config={"role": "web"}), ClientConfig())


def test_azures_default_credentials_use_our_tls_settings() -> None:
    with mock.patch("azure.identity.DefaultAzureCredential") as credential:
        cloud_logins._azure_default_token("scope")
    pools = credential.call_args.kwargs["session"].get_adapter("https://example.org").poolmanager
    assert pools.connection_pool_kw["ssl_context"].verify_flags == VERIFY_FLAGS
