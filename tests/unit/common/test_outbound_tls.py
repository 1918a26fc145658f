"""Outbound TLS on this Python. tests/installation/test_installation.py repeats it on the newest one."""

import ssl
from pathlib import Path

import pytest
from support.inputs.database_certificates import Certificates
from support.network.tls_clients import CLIENTS, deviations

from holdfast.common.tls import client_context


@pytest.mark.parametrize("client", CLIENTS)
def test_a_client_accepts_good_certificates_and_says_why_it_rejects_others(client: str) -> None:
    assert deviations(client) == []


@pytest.mark.parametrize("prefix", ["# Autorité racine\n", "\ufeff"], ids=["comment", "byte order mark"])
def test_ca_bundle_may_have_text_that_is_not_ascii(prefix: str, tmp_path: Path) -> None:
    bundle = prefix + Certificates(tmp_path, None).read("ca.crt")
    assert client_context(cadata=bundle).cert_store_stats()["x509"] == 1
    with pytest.raises(ssl.SSLError):
        client_context(cadata=prefix)
