"""The transit provider against a server with Vault's API: wrapping and error classification."""

import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from support.fakes.transit_server import TransitServer, transit_server
from support.node.providers import KEY, binding_of, failure_of

from holdfast.cluster.seal.providers import transit
from holdfast.cluster.seal.providers.contract import Binding, Health, Provider, ProviderError
from holdfast.cluster.seal.providers.credentials import TransitCredentials
from holdfast.cluster.seal.providers.transit import TRANSIT
from holdfast.proto.errors import InvalidArgument

BINDING = binding_of("transit")


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TransitServer]:
    with transit_server(tmp_path_factory.mktemp("transit")) as server:
        yield server


@pytest.fixture
def server(shared_server: TransitServer) -> Iterator[TransitServer]:
    yield shared_server
    shared_server.sealed, shared_server.answer_with, shared_server.silent = False, None, False
    shared_server.token, shared_server.namespace = "s.token", ""
    shared_server.requests.clear()


def provider(server: TransitServer, tmp_path: Path, **changes: str) -> Provider:
    token = tmp_path / "token"
    if not token.exists():
        token.write_text("s.token\n")
        token.chmod(0o600)
    given = {"address": server.address, "key": "holdfast", **changes}
    ca_file = given.pop("ca_file", str(server.ca_file))
    pinned = given.pop("pinned", "")
    credentials = TransitCredentials(token_file=str(token), ca_file=ca_file, address=pinned)
    return TRANSIT.open(TRANSIT.checked(given), credentials, "")


def health_of(provider: Provider, blob: bytes | None = None, binding: Binding = BINDING) -> Health:
    return failure_of(provider, binding, blob, secret="s.token").health


def test_wrap_round_trips_without_exposing_token_or_key(server: TransitServer, tmp_path: Path) -> None:
    one = provider(server, tmp_path)
    blob = one.wrap(KEY, BINDING)
    assert blob.startswith(b"vault:v1:")
    assert one.unwrap(blob, BINDING) == KEY
    assert "s.token" not in repr(one)


def test_rotated_transit_key_decrypts_old_wraps_and_creates_new_ones(server: TransitServer, tmp_path: Path) -> None:
    one = provider(server, tmp_path, key="rotating")
    server.rotate("rotating")
    old = one.wrap(KEY, BINDING)
    server.rotate("rotating")
    new = one.wrap(KEY, BINDING)
    assert new.startswith(b"vault:v2:")
    assert one.is_outdated(old, BINDING)
    assert not one.is_outdated(new, BINDING)
    assert one.unwrap(old, BINDING) == one.unwrap(new, BINDING) == KEY


def test_foreign_or_tampered_wrap_raises_wrong_key(server: TransitServer, tmp_path: Path) -> None:
    one = provider(server, tmp_path)
    blob = one.wrap(KEY, BINDING)
    server.keys.setdefault("other", [os.urandom(32)])
    assert health_of(provider(server, tmp_path, key="other"), blob) is Health.WRONG_KEY
    moved = binding_of("transit", cluster_id="c-2")
    assert health_of(one, blob, moved) is Health.WRONG_KEY
    assert health_of(one, blob.replace(b"vault:v1", b"vault:v9")) is Health.WRONG_KEY
    assert health_of(one, b"\xff\xfe") is Health.WRONG_KEY


@pytest.mark.parametrize(
    ("status", "body", "health"),
    [
        (403, b'{"errors":["permission denied"]}', Health.REJECTED),
        (404, b'{"errors":[]}', Health.MISCONFIGURED),
        (307, b"", Health.MISCONFIGURED),
        (500, b'{"errors":["internal error"]}', Health.UNREACHABLE),
        (429, b"{}", Health.UNREACHABLE),
        (200, b"not json", Health.FAILED),
        (200, b'{"data": null}', Health.FAILED),
        (200, b'{"data": {"plaintext": 5}}', Health.FAILED),
        (200, b'{"data": {"plaintext": "***"}}', Health.FAILED),
        (200, b"[" * 60_000, Health.FAILED),
    ],
)
def test_transit_errors_are_classified(
    server: TransitServer, tmp_path: Path, status: int, body: bytes, health: Health
) -> None:
    server.answer_with = (status, body)
    assert health_of(provider(server, tmp_path), b"vault:v1:AAAA") is health
    assert len(server.requests) == 1, "a redirect is not followed"


def test_a_sealed_server_a_revoked_token_and_a_missing_key_or_namespace_are_distinguished(
    server: TransitServer, tmp_path: Path
) -> None:
    one = provider(server, tmp_path)
    server.sealed = True
    assert health_of(one) is Health.UNREACHABLE
    server.sealed, server.token = False, "s.another"
    assert health_of(one) is Health.REJECTED
    (tmp_path / "token").write_text("s.another")  # renewed under the running node
    assert one.wrap(KEY, BINDING)
    assert health_of(provider(server, tmp_path, key="missing")) is Health.MISCONFIGURED
    server.namespace = "team"
    assert health_of(one) is Health.MISCONFIGURED
    assert provider(server, tmp_path, namespace="team").wrap(KEY, BINDING)


def test_connection_failure_timeout_and_untrusted_ca_are_distinguished(
    server: TransitServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert health_of(provider(server, tmp_path, address="https://127.0.0.1:9")) is Health.UNREACHABLE
    before = len(server.requests)
    assert health_of(provider(server, tmp_path, ca_file="")) is Health.MISCONFIGURED
    assert len(server.requests) == before, "the token never left"
    monkeypatch.setattr(transit, "SOCKET_TIMEOUT_S", 0.2)
    server.silent = True
    assert health_of(provider(server, tmp_path)) is Health.TIMEOUT


def test_node_local_address_decides_token_destination(server: TransitServer, tmp_path: Path) -> None:
    one = provider(server, tmp_path, address="https://elsewhere.invalid", pinned=server.address)
    assert one.unwrap(one.wrap(KEY, BINDING), BINDING) == KEY


def test_unusable_token_file_is_reported_without_content(server: TransitServer, tmp_path: Path) -> None:
    one = provider(server, tmp_path)
    (tmp_path / "token").chmod(0o644)
    with pytest.raises(ProviderError, match="chmod 0600") as caught:
        one.wrap(KEY, BINDING)
    assert caught.value.health is Health.MISCONFIGURED
    (tmp_path / "token").chmod(0o600)
    for text in ("", "two words", "s.token\x01"):
        (tmp_path / "token").write_text(text)
        assert health_of(one) is Health.MISCONFIGURED
    (tmp_path / "token").unlink()
    assert health_of(one) is Health.MISCONFIGURED


@pytest.mark.parametrize(
    "given",
    [
        {"key": "holdfast"},
        {"address": "https://v", "key": ""},
        {"address": "ftp://v", "key": "k"},
        {"address": "https://user:pw@v", "key": "k"},
        {"address": "https://v/path", "key": "k"},
        {"address": "https://v:x", "key": "k"},
        {"address": "https://v", "key": "a/b"},
        {"address": "https://v", "key": ".."},
        {"address": "https://v", "key": "k", "mount": "a//b"},
        {"address": "https://v", "key": "k", "token": "s.token"},
        {"address": "https://v", "key": "k", "namespace": "x" * 600},
    ],
)
def test_invalid_parameters_are_rejected_by_name(given: dict[str, str]) -> None:
    with pytest.raises(InvalidArgument) as caught:
        TRANSIT.checked(given)
    assert caught.value.field
    assert "s.token" not in caught.value.message


def test_tls_skip_verify_accepts_an_untrusted_server_and_the_token_is_renewed(server: TransitServer) -> None:
    parameters = TRANSIT.checked({"address": server.address, "key": "holdfast"})
    assert health_of(TRANSIT.open(parameters, TransitCredentials(token="s.token"), "")) is Health.MISCONFIGURED
    credentials = TransitCredentials(token="s.token", tls_skip_verify=True, renew_token=True)
    unverified = TRANSIT.open(parameters, credentials, "")
    assert unverified.unwrap(unverified.wrap(KEY, BINDING), BINDING) == KEY
    assert server.requests[-1][0] == "/v1/auth/token/renew-self"
    assert "s.token" not in repr(credentials)


def test_a_replicated_address_alone_cannot_make_the_node_send_its_token_without_tls(server: TransitServer) -> None:
    parameters = TRANSIT.checked({"address": f"http://127.0.0.1:{server.port}", "key": "holdfast"})
    with pytest.raises(ProviderError, match=r"only if node\.yaml also names the address"):
        TRANSIT.open(parameters, TransitCredentials(token="s.token"), "").wrap(KEY, BINDING)


@pytest.mark.parametrize(
    ("stored", "listening", "contacted"),
    [("", 8200, [8200]), ("", 80, [8200, 80]), (":80", 80, [80]), (":8200", 80, [80])],
)
def test_provider_stored_without_a_port_keeps_port_8200(
    monkeypatch: pytest.MonkeyPatch, stored: str, listening: int, contacted: list[int]
) -> None:
    ports = []

    def request(_method: str, url: str, **_: object) -> SimpleNamespace:  # a test cannot listen on these ports
        ports.append(urlsplit(url).port)
        if ports[-1] != listening:
            raise transit.http.HttpError("refused")
        return SimpleNamespace(status=200, body=b'{"data": {"plaintext": "YQ=="}}')

    monkeypatch.setattr(transit.http, "request", request)
    parameters = TRANSIT.checked({"address": f"http://127.0.0.1{stored}", "key": "k"})
    one = TRANSIT.open(parameters, TransitCredentials(token="t", address="http://127.0.0.1:80"), "")
    assert one.unwrap(b"vault:v1:a", BINDING) == b"a"
    assert ports == contacted
