"""Imported private keys are validated without the library's check, which would block the node."""

from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa

from holdfast.core.plugin.helpers.crypto.private_keys import checked, read

KEY = rsa.generate_private_key(65537, 2048)


@pytest.mark.parametrize("key", [KEY, ed25519.Ed25519PrivateKey.generate()])
def test_a_key_is_read_in_each_form(key: Any) -> None:
    plain = serialization.NoEncryption()
    forms = serialization.PrivateFormat
    for encoding, form in (
        (serialization.Encoding.DER, forms.PKCS8),
        (serialization.Encoding.PEM, forms.PKCS8),
        (serialization.Encoding.PEM, forms.OpenSSH),
    ):
        assert read(key.private_bytes(encoding, form, plain)).public_key() == key.public_key()


def rsa_key(**changed: int) -> rsa.RSAPrivateKey:
    """Return the key with modified numbers, without validation."""
    own = KEY.private_numbers()
    numbers = {name: changed.get(name, getattr(own, name)) for name in ("p", "q", "d", "dmp1", "dmq1", "iqmp")}
    public = rsa.RSAPublicNumbers(changed.get("e", own.public_numbers.e), changed.get("n", own.public_numbers.n))
    return rsa.RSAPrivateNumbers(**numbers, public_numbers=public).private_key(unsafe_skip_rsa_key_validation=True)


def test_inconsistent_rsa_key_is_rejected() -> None:
    own = KEY.private_numbers()
    checked(rsa_key())
    for name in ("p", "q", "d", "dmp1", "dmq1", "iqmp"):
        with pytest.raises(ValueError, match=r"\w"):
            checked(rsa_key(**{name: getattr(own, name) + 2}))


def test_rsa_key_with_composite_factors_is_rejected() -> None:
    p, q, e = 3 * KEY.private_numbers().p, KEY.private_numbers().q, 65537
    d = pow(e, -1, (p - 1) * (q - 1))
    exponents = {"dmp1": d % (p - 1), "dmq1": d % (q - 1), "iqmp": pow(q, -1, p)}
    with pytest.raises(ValueError, match="not an RSA key"):
        checked(rsa_key(p=p, q=q, d=d, n=p * q, **exponents))
