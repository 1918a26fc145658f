"""Loads imported private keys.

The library's RSA key validation blocks the whole process, for over a second at 4096 bits, which would delay a leader's
heartbeats. It is skipped, and `checked` replaces it. Call these functions through `compute`: they take tens of
milliseconds.
"""

import subprocess
import sys
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from holdfast.proto.errors import Overloaded

_BITS_MAX = 8192


def load(key: bytes) -> Any:
    """Load a previously validated private key from PKCS #8 DER."""
    return serialization.load_der_private_key(key, None, unsafe_skip_rsa_key_validation=True)


def read(text: bytes) -> Any:
    """Load and validate an unencrypted key in DER, PEM or OpenSSH format.

    Raises ValueError, TypeError or UnsupportedAlgorithm, whose messages may quote the key.
    """
    if b"-----BEGIN OPENSSH" in text:
        return checked(serialization.load_ssh_private_key(text, None, unsafe_skip_rsa_key_validation=True))
    if b"-----BEGIN" in text:
        return checked(serialization.load_pem_private_key(text, None, unsafe_skip_rsa_key_validation=True))
    return checked(load(text))


def read_pkcs12(data: bytes, password: str) -> bytes:
    """Return the key, certificate and chain of a PKCS #12 file as PEM. Raises ValueError and Overloaded.

    The library cannot skip its validation for PKCS #12, so a subprocess reads the file.
    """
    try:
        done = subprocess.run(  # noqa: S603  (this interpreter, and a text of ours)
            [sys.executable, "-I", "-c", _READ_PKCS12],
            input=len(password.encode()).to_bytes(4, "big") + password.encode() + data,
            capture_output=True,
            timeout=_PKCS12_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Overloaded(
            f"reading the PKCS #12 file took over {_PKCS12_S:g} seconds, because the node is busy or the file uses very"
            " many iterations: retry, or import it as PEM"
        ) from None
    if done.returncode or not done.stdout:
        raise ValueError("the data is not a PKCS #12 file, or the password is wrong")
    return done.stdout


_PKCS12_S = 10.0
_READ_PKCS12 = """
import sys
from cryptography.hazmat.primitives import serialization as s
from cryptography.hazmat.primitives.serialization import pkcs12
given = sys.stdin.buffer.read()
size = int.from_bytes(given[:4], "big") + 4
try:
    key, own, others = pkcs12.load_key_and_certificates(given[size:], given[4:size] or None)
    parts = [key.private_bytes(s.Encoding.PEM, s.PrivateFormat.PKCS8, s.NoEncryption())]
    parts += [one.public_bytes(s.Encoding.PEM) for one in (own, *others)]
except Exception:  # whose text may quote what was read
    sys.exit(1)
sys.stdout.buffer.write(b"".join(parts))
"""


def checked(key: Any) -> Any:
    """Return the key. Raises ValueError for an RSA key whose numbers are inconsistent."""
    if isinstance(key, rsa.RSAPrivateKey):
        if key.key_size > _BITS_MAX:
            raise ValueError("too long")
        private = key.private_numbers()
        public, p, q, d = private.public_numbers, private.p, private.q, private.d
        if not (
            min(p, q) > 2
            and p % 2 == q % 2 == public.e % 2 == 1
            and p != q
            and p * q == public.n
            and public.e > 1
            and public.e * d % (p - 1) == public.e * d % (q - 1) == 1
            and private.dmp1 == d % (p - 1)
            and private.dmq1 == d % (q - 1)
            and private.iqmp * q % p == 1
            and all(pow(2, prime - 1, prime) == 1 for prime in (p, q))
        ):
            raise ValueError("not an RSA key")
    return key
