"""Outbound TLS on this Python. tests/installation/test_installation.py repeats it on the newest one."""

import pytest
from support.tls_clients import CLIENTS, deviations


@pytest.mark.parametrize("client", CLIENTS)
def test_a_client_accepts_good_certificates_and_says_why_it_rejects_others(client: str) -> None:
    assert deviations(client) == []
