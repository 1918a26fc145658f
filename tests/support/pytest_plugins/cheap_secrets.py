"""Cheap RSA keys and password hashes for in-process tests.

Generating an RSA key takes up to a second, and few tests depend on it. The nodes of integration tests are separate
processes and generate real ones.
"""

import itertools
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

import msgspec
from cryptography.hazmat.primitives.asymmetric import rsa

from holdfast.auth.common import passwords

DIFFERENT = 4
"""The number of distinct keys of each size that a test gets before they repeat."""

_generate = rsa.generate_private_key
_made: dict[tuple[int, int], dict[int, rsa.RSAPrivateKey]] = defaultdict(dict)


def hash_quickly() -> None:
    """Minimize the memory cost of password hashing for the rest of this process."""
    passwords.MEMORY_KIB, passwords.ITERATIONS = 256, 1
    passwords.UNKNOWN = msgspec.structs.replace(passwords.UNKNOWN, memory_kib=256, iterations=1)


@contextmanager
def keys_made_before(different: int = DIFFERENT) -> Iterator[None]:
    """Make `rsa.generate_private_key` reuse the keys that it generated for earlier tests."""
    numbers: dict[tuple[int, int], Iterator[int]] = defaultdict(lambda: itertools.cycle(range(different)))
    one_at_a_time = threading.Lock()

    def give(public_exponent: int, key_size: int, backend: Any = None) -> rsa.RSAPrivateKey:
        size = (public_exponent, key_size)
        with one_at_a_time:
            number = next(numbers[size])
            if number not in _made[size]:
                _made[size][number] = _generate(public_exponent, key_size)
            return _made[size][number]

    with mock.patch.object(rsa, "generate_private_key", give):
        yield


@contextmanager
def small_rsa_keys() -> Iterator[None]:
    """Make every RSA key a new one of 1,024 bits, for a test that must notice equal keys."""
    with mock.patch.object(rsa, "generate_private_key", side_effect=lambda *_args, **_options: _generate(65537, 1024)):
        yield
