"""Verifies the bcrypt password hashes of a snapshot import or of `password_hash`. Holdfast never creates one."""

import bcrypt

PATTERN = r"\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{21}[.Oeu][./A-Za-z0-9]{31}"
"""A bcrypt hash. The cost is limited to 14, because any unauthenticated client can make a node spend it."""

_PASSWORD_BYTES_MAX = 72
"""bcrypt ignores the rest of a longer password."""


def cost_of(stored: str) -> int:
    """Return the cost of a hash: the binary logarithm of its rounds."""
    return int(stored[4:6])


def matches(password: str, stored: str) -> bool:
    """Verify a password. Takes tens of milliseconds: call it through `compute`."""
    return bcrypt.checkpw(password.encode(errors="surrogatepass")[:_PASSWORD_BYTES_MAX], stored.encode())


def pad_to_cost(cost: int, spent_cost: int) -> None:
    """Compute the bcrypt rounds that one verification at `cost` has beyond one at `spent_cost`, which is 0 for none."""
    for step in range(spent_cost, cost) if spent_cost else (cost,):  # 2^a + 2^a + 2^(a+1) + ... + 2^(b-1) = 2^b
        bcrypt.hashpw(b"", f"$2a${step:02}${'.' * 22}".encode())
