"""The AWS KMS provider against a moto server: wrapping and error classification."""

from collections.abc import Iterator

import pytest
from support.node.providers import KEY, binding_of, failure_of
from support.servers.moto_kms import MotoKms, moto_kms
from support.servers.moto_server import ENVIRONMENT, REGION

from holdfast.cluster.seal.providers import awskms
from holdfast.cluster.seal.providers.awskms import AWSKMS
from holdfast.cluster.seal.providers.contract import Binding, Health, Provider
from holdfast.cluster.seal.providers.credentials import AwsKmsCredentials
from holdfast.proto.errors import InvalidArgument

BINDING = binding_of("awskms")


@pytest.fixture(scope="module")
def kms() -> Iterator[MotoKms]:
    with moto_kms() as server:
        yield server


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)


def provider(kms: MotoKms, key_id: str, **changes: str) -> Provider:
    given = {"key_id": key_id, "region": REGION, "endpoint": kms.endpoint, **changes}
    return AWSKMS.open(AWSKMS.checked(given), AwsKmsCredentials(), "")


def health_of(provider: Provider, blob: bytes | None = None, binding: Binding = BINDING) -> Health:
    return failure_of(provider, binding, blob).health


def test_wrap_round_trips_bound_to_context(kms: MotoKms) -> None:
    one = provider(kms, kms.make_key())
    blob = one.wrap(KEY, BINDING)
    assert one.unwrap(blob, BINDING) == KEY
    assert health_of(one, blob, binding_of("awskms", cluster_id="c-2")) is Health.WRONG_KEY
    assert health_of(one, blob[:-1] + bytes([blob[-1] ^ 1])) is Health.WRONG_KEY


def test_unwrap_survives_moved_key_alias(kms: MotoKms) -> None:
    kms.client.create_alias(AliasName="alias/moves", TargetKeyId=kms.make_key())
    one = provider(kms, "alias/moves")
    blob = one.wrap(KEY, BINDING)
    assert not one.is_outdated(blob, BINDING)
    kms.client.update_alias(AliasName="alias/moves", TargetKeyId=kms.make_key())
    assert one.is_outdated(blob, BINDING)
    assert one.unwrap(blob, BINDING) == KEY
    assert one.unwrap(one.wrap(KEY, BINDING), BINDING) == KEY
    kms.client.delete_alias(AliasName="alias/moves")
    assert one.unwrap(blob, BINDING) == KEY


def test_missing_key_is_reported(kms: MotoKms) -> None:
    assert health_of(provider(kms, "00000000-0000-0000-0000-000000000000")) is Health.MISCONFIGURED


def test_outage_and_recovery_are_reported(kms: MotoKms) -> None:
    one = provider(kms, kms.make_key())
    blob = one.wrap(KEY, BINDING)
    kms.relay.cut()
    try:
        assert health_of(one, blob) is Health.UNREACHABLE
    finally:
        kms.relay.heal()
    assert one.unwrap(blob, BINDING) == KEY


def test_a_refused_connection_is_reported_as_unreachable(kms: MotoKms) -> None:
    assert health_of(provider(kms, "k", endpoint="http://127.0.0.1:1")) is Health.UNREACHABLE


def test_timeout_is_reported(kms: MotoKms, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(awskms, "SOCKET_TIMEOUT_S", 0.3)
    one = provider(kms, kms.make_key())
    kms.freeze()
    try:
        assert health_of(one) is Health.UNREACHABLE
    finally:
        kms.thaw()
    monkeypatch.undo()


def test_a_node_without_credentials_or_region_is_reported(kms: MotoKms, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    assert health_of(provider(kms, "k")) is Health.MISCONFIGURED
    monkeypatch.delenv("AWS_DEFAULT_REGION", raising=False)
    monkeypatch.delenv("AWS_REGION", raising=False)
    assert health_of(provider(kms, "k", region="", endpoint="")) is Health.MISCONFIGURED


@pytest.mark.parametrize(
    ("code", "health"),
    [
        ("AccessDeniedException", Health.REJECTED),
        ("ExpiredTokenException", Health.REJECTED),
        ("IncorrectKeyException", Health.WRONG_KEY),
        ("InvalidKeyUsageException", Health.MISCONFIGURED),
        ("DisabledException", Health.UNREACHABLE),
        ("KMSInvalidStateException", Health.UNREACHABLE),
        ("ThrottlingException", Health.UNREACHABLE),
        ("", Health.UNREACHABLE),
        ("two words", Health.UNREACHABLE),
    ],
)
def test_kms_error_codes_are_classified(code: str, health: Health) -> None:
    error = awskms._error_of(code)
    assert error.health is health
    assert "two words" not in error.message


@pytest.mark.parametrize(
    "given",
    [{}, {"key_id": "k", "endpoint": "ftp://kms.example.org"}, {"key_id": "k", "secret_access_key": "x"}],
)
def test_invalid_parameters_are_rejected(given: dict[str, str]) -> None:
    with pytest.raises(InvalidArgument):
        AWSKMS.checked(given)


def test_a_replicated_endpoint_alone_cannot_make_the_node_use_plain_http(kms: MotoKms) -> None:
    assert health_of(provider(kms, "k", endpoint="http://kms.invalid")) is Health.MISCONFIGURED
