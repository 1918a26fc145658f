"""FF1 format-preserving encryption (NIST SP 800-38G): the ciphertext has the plaintext's length and alphabet.

Variable names follow the standard. The minimum domain size follows its revision.
"""

from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.ciphers.modes import ECB

from holdfast.proto.errors import InvalidArgument

RADIX_MAX = 2**16
DOMAIN_MIN = 1_000_000
"""The minimum domain size. A smaller domain could be brute-forced."""

_ROUNDS = 10


class Ff1:
    """An FF1 cipher for one key and one ordered alphabet of distinct characters."""

    def __init__(self, key: bytes, alphabet: str) -> None:
        self._cipher = Cipher(AES(key), ECB()).encryptor().update  # noqa: S305 - the standard builds on single blocks
        self._alphabet = alphabet
        self._values = {character: value for value, character in enumerate(alphabet)}

    def encrypt(self, text: str, tweak: bytes = b"") -> str:
        """Encrypt a string. Raise InvalidArgument if it is too short or has characters outside the alphabet."""
        return self._worked(text, tweak, range(_ROUNDS))

    def decrypt(self, text: str, tweak: bytes = b"") -> str:
        """Decrypt a string that was encrypted with the same tweak."""
        return self._worked(text, tweak, range(_ROUNDS - 1, -1, -1))

    def _worked(self, text: str, tweak: bytes, rounds: range) -> str:
        radix, n, t = len(self._alphabet), len(text), len(tweak)
        if n < 2 or radix**n < DOMAIN_MIN:
            raise InvalidArgument(
                f"the format has fewer than {DOMAIN_MIN:,} possible values, so it could be brute-forced: use"
                " longer values, or tokenization",
                field="value",
            )
        u = n // 2
        v = n - u
        b = ((radix**v - 1).bit_length() + 7) // 8
        d = 4 * -(-b // 4) + 4
        a, b_number = self._number(text[:u]), self._number(text[u:])
        p = b"\x01\x02\x01" + radix.to_bytes(3) + b"\x0a" + bytes([u % 256]) + n.to_bytes(4) + t.to_bytes(4)
        constant = p + tweak + bytes(-(t + b + 1) % 16)
        whole = len(constant) // 16 * 16
        state, rest = self._chained(0, constant[:whole]), constant[whole:]
        lengths = (radix**u, radix**v)
        for i in rounds:
            c, other = (a, b_number) if rounds.step > 0 else (b_number, a)
            y = self._stretched(self._chained(state, rest + bytes([i]) + other.to_bytes(b)), d)
            c = (c + y if rounds.step > 0 else c - y) % lengths[i % 2]
            a, b_number = (other, c) if rounds.step > 0 else (c, other)
        return self._text(a, u) + self._text(b_number, v)

    def _chained(self, state: int, data: bytes) -> int:
        """Return the CBC-MAC of whole blocks, continuing from `state`."""
        for at in range(0, len(data), 16):
            state = int.from_bytes(self._cipher((state ^ int.from_bytes(data[at : at + 16])).to_bytes(16)))
        return state

    def _stretched(self, r: int, size: int) -> int:
        """Expand the block `r` to `size` pseudorandom bytes, and return them as an integer."""
        s = r.to_bytes(16)
        for j in range(1, -(-size // 16)):
            s += self._cipher((r ^ j).to_bytes(16))
        return int.from_bytes(s[:size])

    def _number(self, text: str) -> int:
        number, radix = 0, len(self._alphabet)
        for character in text:
            value = self._values.get(character)
            if value is None:
                raise InvalidArgument("the value contains a character that is not in the alphabet", field="value")
            number = number * radix + value
        return number

    def _text(self, number: int, length: int) -> str:
        characters = []
        for _ in range(length):
            number, value = divmod(number, len(self._alphabet))
            characters.append(self._alphabet[value])
        return "".join(reversed(characters))
