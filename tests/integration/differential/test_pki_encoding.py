"""Certificates, CSRs and CRLs are encoded as Vault encodes them."""

import random

import pytest
from support.differential import Servers
from support.differential.certificates import Requests

KEYS = [("ec", 256), ("ec", 384), ("rsa", 2048), ("ed25519", 0)]


def compare(servers: Servers, key_type: str, bits: int, rounds: int) -> None:
    with servers.compare("pki-encoding") as api:
        requests = Requests(api, random.Random(f"{key_type} {bits} {rounds}"), key_type, bits)
        for _ in range(rounds):
            requests.compare_round()


@pytest.mark.parametrize(
    ("key_type", "bits"), [KEYS[0], *(pytest.param(*key, marks=pytest.mark.exhaustive) for key in KEYS[1:])]
)
def test_some_requests_are_encoded_as_in_vault(servers: Servers, key_type: str, bits: int) -> None:
    compare(servers, key_type, bits, 2)


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize(("key_type", "bits"), KEYS)
def test_many_requests_are_encoded_as_in_vault(servers: Servers, key_type: str, bits: int) -> None:
    compare(servers, key_type, bits, 12)
