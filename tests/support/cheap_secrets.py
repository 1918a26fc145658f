"""Keys and password hashes that tests in this process make without the work that makes them strong: a key of RSA takes
up to a second, and few tests are about that. The nodes of integration tests are processes of their own and make real
ones."""

from __future__ import annotations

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
"""How many keys of a size a test is given before the first comes again."""

_generate = rsa.generate_private_key
_made: dict[tuple[int, int], dict[int, rsa.RSAPrivateKey]] = defaultdict(dict)


def hash_quickly() -> None:
    """Have passwords hashed with next to no memory, for as long as this process runs."""
    passwords.MEMORY_KIB, passwords.ITERATIONS = 256, 1
    passwords.UNKNOWN = msgspec.structs.replace(passwords.UNKNOWN, memory_kib=256, iterations=1)


@contextmanager
def keys_made_before() -> Iterator[None]:
    """Have `rsa.generate_private_key` give the keys that it gave in the test before."""
    numbers: dict[tuple[int, int], Iterator[int]] = defaultdict(lambda: itertools.cycle(range(DIFFERENT)))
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
