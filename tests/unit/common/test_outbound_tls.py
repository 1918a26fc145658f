"""Outbound TLS on this Python. tests/installation/test_installation.py repeats it on the newest one."""

import ssl
import sysconfig
from pathlib import Path

import pytest
from support.inputs.database_certificates import Certificates
from support.network.tls_clients import CLIENTS, deviations

from holdfast.common.tls import client_context, create_context


@pytest.mark.parametrize("client", CLIENTS)
def test_a_client_accepts_good_certificates_and_says_why_it_rejects_others(client: str) -> None:
    assert deviations(client) == []


@pytest.mark.parametrize("prefix", ["# Autorité racine\n", "\ufeff"], ids=["comment", "byte order mark"])
def test_ca_bundle_may_have_text_that_is_not_ascii(prefix: str, tmp_path: Path) -> None:
    bundle = prefix + Certificates(tmp_path, None).read("ca.crt")
    assert client_context(cadata=bundle).cert_store_stats()["x509"] == 1
    with pytest.raises(ssl.SSLError):
        client_context(cadata=prefix)


def list_ciphers(context: ssl.SSLContext) -> list[str]:
    return [suite["name"] for suite in context.get_ciphers()]


def test_rsa_key_exchange_is_offered_after_forward_secrecy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sysconfig.get_config_vars(), "PY_SSL_DEFAULT_CIPHERS", 1)
    names = list_ciphers(create_context(ssl.PROTOCOL_TLS_CLIENT))
    assert names.index("ECDHE-RSA-AES128-SHA") < names.index("AES256-GCM-SHA384")
    assert not [name for name in names if any(weak in name for weak in ("NULL", "RC4", "DES", "ADH", "AECDH"))]


def test_a_python_that_follows_the_systems_cipher_policy_keeps_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sysconfig.get_config_vars(), "PY_SSL_DEFAULT_CIPHERS", 2)
    expected = list_ciphers(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    assert list_ciphers(create_context(ssl.PROTOCOL_TLS_CLIENT)) == expected


def test_a_listener_trusts_no_intermediate_ca_without_its_root() -> None:
    assert not create_context(ssl.PROTOCOL_TLS_SERVER).verify_flags & ssl.VERIFY_X509_PARTIAL_CHAIN
