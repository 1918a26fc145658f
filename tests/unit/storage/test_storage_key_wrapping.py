"""The stored form of a keyring after a root key rotation."""

import os

import pytest

from holdfast.proto.errors import Corruption
from holdfast.storage.key_wrapping import link, public_key, split_link
from holdfast.storage.keyring import Keyring

FIRST_ROOT, NEW_ROOT, SECONDARY_ROOT = (bytes([number]) * 32 for number in (1, 2, 3))
SECONDARY_LINK = link(SECONDARY_ROOT, FIRST_ROOT, os.urandom)


def rotated_record(root_key: bytes) -> bytes:
    return Keyring.generate(os.urandom).rewrap(root_key, NEW_ROOT, [public_key(SECONDARY_ROOT)], os.urandom)


def test_keyring_from_unauthenticated_sender_is_rejected() -> None:
    assert Keyring.unwrap(SECONDARY_LINK + split_link(rotated_record(FIRST_ROOT))[1], SECONDARY_ROOT).terms == (1,)
    with pytest.raises(Corruption):
        Keyring.unwrap(SECONDARY_LINK + split_link(rotated_record(os.urandom(32)))[1], SECONDARY_ROOT)


def test_every_changed_or_missing_byte_is_detected() -> None:
    record = rotated_record(FIRST_ROOT)
    assert Keyring.unwrap(record, NEW_ROOT).terms == (1,)
    for offset in range(len(record)):
        for damaged in (record[:offset], record[:offset] + bytes([record[offset] ^ 1]) + record[offset + 1 :]):
            with pytest.raises(Corruption):
                Keyring.unwrap(damaged, NEW_ROOT)
