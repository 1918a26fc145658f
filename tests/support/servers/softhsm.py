"""A SoftHSM 2 token with an AES key, in its own folder."""

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from support.pytest_plugins.prerequisites import require

PIN, SO_PIN = "1234-abcd", "5678-efgh"

_MAKE_KEY = """
import pkcs11, sys
module, token, pin, key, only = sys.argv[1:]
with pkcs11.lib(module).get_token(token_label=token).open(rw=True, user_pin=pin) as session:
    may = {"capabilities": pkcs11.MechanismFlag[only]} if only else {}
    session.generate_key(pkcs11.KeyType.AES, 256, label=key, store=True, **may)
"""


_LOCKED = """
import pkcs11, sys
from pkcs11 import Attribute, ObjectClass
module, token, pin, prefix = sys.argv[1:]
with pkcs11.lib(module).get_token(token_label=token).open(user_pin=pin) as session:
    for found in session.get_objects():
        if found[Attribute.LABEL].startswith(prefix) and found[Attribute.CLASS] is not ObjectClass.PUBLIC_KEY:
            print(found[Attribute.ID].hex(), found[Attribute.SENSITIVE] and not found[Attribute.EXTRACTABLE])
"""


@dataclass(frozen=True)
class SoftHsm:
    """environment: the variables with which a process finds the token."""

    module: str
    token: str
    key: str
    environment: dict[str, str]
    tokens_dir: Path

    def make_key(self, label: str, *, only: str = "") -> None:
        """only: "ENCRYPT" or "DECRYPT", for a key that may do nothing else."""
        subprocess.run(
            [sys.executable, "-c", _MAKE_KEY, self.module, self.token, PIN, label, only],
            env={**os.environ, **self.environment},
            check=True,
        )

    def locked_keys(self, prefix: str) -> list[bool]:
        """For each key with this label prefix, return whether it and its associated secret are unreadable."""
        asked = subprocess.run(
            [sys.executable, "-c", _LOCKED, self.module, self.token, PIN, prefix],
            env={**os.environ, **self.environment},
            check=True,
            capture_output=True,
            text=True,
        )
        found: dict[str, bool] = {}
        for which, locked in (line.split() for line in asked.stdout.splitlines()):
            found[which] = found.get(which, True) and locked == "True"
        return list(found.values())


def make_softhsm(folder: Path, *, token: str = "holdfast", key: str = "seal") -> SoftHsm:
    """A new token with one key. Skips the test if SoftHSM is not installed."""
    module = require("softhsm2")
    tokens = folder / "tokens"
    tokens.mkdir(parents=True)
    conf = folder / "softhsm2.conf"
    conf.write_text(f"directories.tokendir = {tokens}\nobjectstore.backend = file\nlog.level = ERROR\n")
    environment = {"SOFTHSM2_CONF": str(conf)}
    subprocess.run(
        ["softhsm2-util", "--init-token", "--free", "--label", token, "--pin", PIN, "--so-pin", SO_PIN],
        env={**os.environ, **environment},
        check=True,
        capture_output=True,
    )
    hsm = SoftHsm(module, token, key, environment, tokens)
    hsm.make_key(key)
    return hsm
