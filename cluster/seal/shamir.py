"""Shamir's secret sharing over GF(256) (A. Shamir, "How to share a secret", 1979), the field of AES (FIPS 197,
section 4): polynomials over GF(2) modulo x^8 + x^4 + x^3 + x + 1, 0x11b.

Each byte of the secret is the constant term of its own random polynomial of degree threshold - 1; a share holds the
polynomials' values at one x. Any `threshold` shares determine the secret; fewer say nothing about it, for every value
of the secret is equally consistent with them. A share is laid out as Vault's: the values, then x in the last byte.

Timing. A secret byte is never an index, a branch or a divisor here: all polynomials are evaluated at once, packed into
one wide integer, with shifts, masks and exclusive-ors; only the x coordinates, which are public, steer the control
flow. Python cannot promise more: its integers drop leading zeros, so that the time of an operation may depend on
whether the first bytes of a value are zero.
"""

from collections.abc import Callable, Sequence

SHARES_MAX = 255
"""The maximum number of shares: x runs from 1 to 255, and the secret is at x = 0."""

_POLYNOMIAL_LOW = 0x1B  # 0x11b without x^8


def multiply(vector: int, scalar: int, length: int = 1) -> int:
    """Multiply each of the `length` bytes of `vector` by the byte `scalar`. Branches on `scalar`: it must be public."""
    ones = int.from_bytes(b"\x01" * length, "big")
    low_bits = 0x7F * ones
    product = 0
    while scalar:
        if scalar & 1:
            product ^= vector
        scalar >>= 1
        carries = (vector >> 7) & ones
        vector = ((vector & low_bits) << 1) ^ (carries * _POLYNOMIAL_LOW)
    return product


def inverse(scalar: int) -> int:
    """Return the multiplicative inverse of a public non-zero byte, which is its 254th power."""
    if not 0 < scalar < 256:
        raise ValueError("only the bytes 1 to 255 have an inverse")
    result, square = 1, scalar
    for _ in range(7):  # 254 = 2 + 4 + ... + 128
        square = multiply(square, square)
        result = multiply(result, square)
    return result


def split(secret: bytes, shares: int, threshold: int, random_bytes: Callable[[int], bytes]) -> tuple[bytes, ...]:
    """Split `secret` into `shares` shares, each one byte longer than it, of which any `threshold` recover it.

    `random_bytes` must be cryptographically secure. A threshold of 1 is allowed only for a single share, which then
    contains the secret itself. Raise ValueError for an empty secret or counts out of range.
    """
    if not secret:
        raise ValueError("the secret is empty")
    if not 1 <= shares <= SHARES_MAX:
        raise ValueError(f"cannot split a secret into {shares} shares; 1 to {SHARES_MAX} allowed")
    if not 1 <= threshold <= shares or (threshold == 1 and shares > 1):
        raise ValueError(
            f"a threshold of {threshold} is invalid for {shares} shares; 2 to the number of shares allowed"
        )
    length = len(secret)
    # Every coefficient is uniform, the highest one too: excluding zero there would make some secrets less likely.
    coefficients = [int.from_bytes(secret, "big")]
    for _ in range(threshold - 1):
        drawn = random_bytes(length)
        assert len(drawn) == length, "the source of randomness gave too few bytes"
        coefficients.append(int.from_bytes(drawn, "big"))
    return tuple(_evaluate(coefficients, x, length).to_bytes(length, "big") + bytes((x,)) for x in range(1, shares + 1))


def combine(shares: Sequence[bytes]) -> bytes:
    """Reconstruct the secret from shares.

    Too few shares, or a forged one, give a wrong secret without an error, so verify the result against a key check
    value. Raise ValueError if the shares differ in length, or an x is 0 or repeated.
    """
    if not shares or len({len(share) for share in shares}) != 1 or len(shares[0]) < 2:
        raise ValueError("all shares must be of the same length, at least two bytes")
    xs = [share[-1] for share in shares]
    if 0 in xs or len(set(xs)) != len(xs):
        raise ValueError("the shares' x coordinates must be distinct and not 0")
    length = len(shares[0]) - 1
    secret = 0
    for x, share in zip(xs, shares, strict=True):
        secret ^= multiply(int.from_bytes(share[:-1], "big"), _weight_at_zero(x, xs), length)
    return secret.to_bytes(length, "big")


def _evaluate(coefficients: Sequence[int], x: int, length: int) -> int:
    """Evaluate all polynomials at `x` with Horner's rule."""
    value = 0
    for coefficient in reversed(coefficients):
        value = multiply(value, x, length) ^ coefficient
    return value


def _weight_at_zero(x: int, xs: Sequence[int]) -> int:
    """Return the Lagrange basis polynomial of `x` at 0: the product of other / (other - x), where minus is XOR."""
    numerator = denominator = 1
    for other in xs:
        if other != x:
            numerator = multiply(numerator, other)
            denominator = multiply(denominator, other ^ x)
    return multiply(numerator, inverse(denominator))
