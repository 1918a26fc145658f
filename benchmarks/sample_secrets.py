"""The secrets that benchmarks write and read. Each is unique, so that a response with the wrong secret is detected."""

import hashlib
import json

TOP = "bench"
IN_A_FOLDER = 10_000


def folder(number: int) -> str:
    """Return the folder of a secret. Each folder holds `IN_A_FOLDER` secrets."""
    return f"{TOP}/team-{number // IN_A_FOLDER}"


def path(number: int) -> str:
    """Return the path of a secret, relative to the mount."""
    return f"{folder(number)}/app-{number}"


def content(number: int) -> dict[str, str]:
    """Return the data of a secret, about the size of typical database credentials."""
    return {"username": f"app-{number}", "password": hashlib.sha256(str(number).encode()).hexdigest()[:24]}


def encoded(number: int) -> bytes:
    """Return the data of a secret as compact JSON."""
    return json.dumps(content(number), separators=(",", ":")).encode()
