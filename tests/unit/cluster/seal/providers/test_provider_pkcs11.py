"""The PKCS#11 provider against a real SoftHSM 2: wrapping and error classification."""

import contextlib
from pathlib import Path
from types import SimpleNamespace

import pkcs11 as library
import pytest
from support.node.providers import KEY, ByProcess, binding_of, failure_of
from support.servers.softhsm import PIN, SoftHsm, make_softhsm

from holdfast.cluster.seal.providers import pkcs11
from holdfast.cluster.seal.providers.contract import Binding, Health, Provider, ProviderError
from holdfast.cluster.seal.providers.credentials import Pkcs11Credentials

BINDING = binding_of("pkcs11")


@pytest.fixture(scope="module")
def shared_hsm(tmp_path_factory: pytest.TempPathFactory) -> SoftHsm:
    return make_softhsm(tmp_path_factory.mktemp("hsm"))


@pytest.fixture
def hsm(shared_hsm: SoftHsm, monkeypatch: pytest.MonkeyPatch) -> SoftHsm:
    for name, value in shared_hsm.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("HSM_PIN", PIN)
    return shared_hsm


def provider(hsm: SoftHsm, memory: Path | None = None, **changes: str) -> Provider:
    given = {"module": hsm.module, "pin_file": "", "pin_env": "HSM_PIN", "token": hsm.token, "key": hsm.key, **changes}
    credentials = Pkcs11Credentials(
        module=given.pop("module"), pin_file=given.pop("pin_file"), pin_env=given.pop("pin_env")
    )
    return ByProcess("pkcs11", given, credentials, memory=memory)


def failed(provider: Provider, blob: bytes | None = None, binding: Binding = BINDING) -> ProviderError:
    return failure_of(provider, binding, blob, secret=PIN)


def test_wrap_round_trips_bound_to_cluster_and_key(hsm: SoftHsm) -> None:
    one = provider(hsm)
    blob = one.wrap(KEY, BINDING)
    assert KEY not in blob
    assert one.unwrap(blob, BINDING) == KEY
    moved = binding_of("pkcs11", cluster_id="c-2")
    assert failed(one, blob, moved).health is Health.WRONG_KEY
    assert failed(one, blob[:-1] + bytes([blob[-1] ^ 1])).health is Health.WRONG_KEY
    hsm.make_key("second")
    assert failed(provider(hsm, key="second"), blob).health is Health.WRONG_KEY


def test_missing_token_key_and_module_are_distinguished(hsm: SoftHsm, tmp_path: Path) -> None:
    assert failed(provider(hsm, token="gone")).health is Health.UNREACHABLE
    assert failed(provider(hsm, key="gone")).health is Health.WRONG_KEY
    assert failed(provider(hsm, module=str(tmp_path / "none.so"))).health is Health.MISCONFIGURED


def test_module_reconnects_after_unplug(hsm: SoftHsm) -> None:
    one = provider(hsm)
    blob = one.wrap(KEY, BINDING)
    away = hsm.tokens_dir.with_name("unplugged")
    hsm.tokens_dir.rename(away)
    hsm.tokens_dir.mkdir()
    try:
        assert failed(one, blob).health is Health.UNREACHABLE
    finally:
        hsm.tokens_dir.rmdir()
        away.rename(hsm.tokens_dir)
    assert one.unwrap(blob, BINDING) == KEY


def test_rejected_pin_is_retried_only_after_change(
    hsm: SoftHsm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pin = tmp_path / "pin"
    pin.write_text("9999\n")
    pin.chmod(0o600)
    one = provider(hsm, pin_file=str(pin), pin_env="")
    first = failed(one)
    assert first.health is Health.REJECTED
    assert "PinIncorrect" in first.message
    again = failed(one)
    assert again.health is Health.REJECTED
    assert "not sent again" in again.message
    pin.write_text(PIN + "\n")
    assert one.wrap(KEY, BINDING)


def test_pin_rejection_persists_across_restart(hsm: SoftHsm, tmp_path: Path) -> None:
    pin, memory = tmp_path / "pin", tmp_path / "memory"
    pin.write_text("9999\n")
    pin.chmod(0o600)
    assert "PinIncorrect" in failed(provider(hsm, memory, pin_file=str(pin), pin_env="")).message
    restarted = provider(hsm, memory, pin_file=str(pin), pin_env="")
    assert "not sent again" in failed(restarted).message
    assert b"9999" not in memory.read_bytes()
    pin.write_text(PIN + "\n")
    assert restarted.wrap(KEY, BINDING)
    assert memory.read_bytes() == b"{}"


def test_final_pin_attempt_is_never_used(monkeypatch: pytest.MonkeyPatch) -> None:
    token = SimpleNamespace(flags=library.TokenFlag.USER_PIN_COUNT_LOW | library.TokenFlag.USER_PIN_FINAL_TRY)
    monkeypatch.setenv("HSM_PIN", PIN)
    monkeypatch.setattr(pkcs11.Pkcs11Provider, "_find_token", lambda *_: token)  # SoftHSM never locks itself
    credentials = Pkcs11Credentials(module="", pin_env="HSM_PIN")
    one = pkcs11.Pkcs11Provider(token="t", key="k", credentials=credentials, spent="")
    error = failure_of(one, BINDING, secret=PIN)
    assert error.health is Health.REJECTED
    assert "next wrong PIN" in error.message


def test_key_without_encrypt_permission_is_configuration_error(hsm: SoftHsm) -> None:
    hsm.make_key("reads", only="DECRYPT")
    error = failed(provider(hsm, key="reads"))
    assert error.health is Health.MISCONFIGURED
    assert "CKA_ENCRYPT" in error.message


@pytest.mark.parametrize(("works", "health"), [(True, Health.WRONG_KEY), (False, Health.UNREACHABLE)])
def test_a_general_error_is_an_outage_unless_the_key_works_otherwise(
    monkeypatch: pytest.MonkeyPatch, *, works: bool, health: Health
) -> None:
    class Key:
        def encrypt(self, data: bytes, **_: object) -> bytes:
            return b"own" + data

        def decrypt(self, data: bytes, **_: object) -> bytes:
            if works and data.startswith(b"own"):
                return data[3:]
            raise library.GeneralError

    token = SimpleNamespace(flags=library.TokenFlag(0), open=lambda **_: contextlib.nullcontext())
    monkeypatch.setenv("HSM_PIN", PIN)
    monkeypatch.setattr(pkcs11.Pkcs11Provider, "_find_token", lambda *_: token)
    monkeypatch.setattr(pkcs11.Pkcs11Provider, "_find_key", lambda *_: Key())
    credentials = Pkcs11Credentials(module="", pin_env="HSM_PIN")
    one = pkcs11.Pkcs11Provider(token="t", key="k", credentials=credentials, spent="")
    assert failure_of(one, BINDING, bytes(60), secret=PIN).health is health


def test_missing_pin_is_reported(hsm: SoftHsm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HSM_PIN")
    assert failed(provider(hsm)).health is Health.MISCONFIGURED
