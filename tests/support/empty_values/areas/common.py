"""What several areas use."""

import contextlib
import tempfile
import time
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

import jwt
import pysequoia
from cryptography.hazmat.primitives.asymmetric import rsa
from support.differential.comparison import Response
from support.empty_values.routes import Routes
from support.empty_values.scenarios import NETWORK, Effects, Scenario, Step, read, write
from support.fakes.google_cloud import GoogleCloud

TOKEN_LIMITS = {
    "token_policies": ["app"],
    "token_bound_cidrs": NETWORK,
    "token_ttl": "1h",
    "token_max_ttl": "2h",
    "token_explicit_max_ttl": "3h",
    "token_num_uses": 9,
    "token_no_default_policy": True,
}
"""Every restriction that all auth methods have."""

APP_POLICY = write("sys/policies/acl/app", policy='path "auth/token/lookup-self" { capabilities = ["read"] }')
"""It lets a token without the default policy show its rights."""

PASSWORD = "correct horse"
PASSWORD_HASH = "$2a$05$bvGTNEZLK6M67yoWmbZ8GOVUS.yShBEf8pERww.8CWBt5/HdFJTuu"
"""That of PASSWORD, at the lowest cost that Vault accepts."""


@dataclass(frozen=True)
class Surroundings:
    """What an area is built from. stack: stops its servers after its last case."""

    routes: Routes
    google: GoogleCloud
    stack: contextlib.ExitStack

    def new_folder(self) -> Path:
        return Path(self.stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-test-")))


def logins(member: Step, *denied_steps: Step) -> tuple[Step, ...]:
    """Return the probes of an auth method: one who may log in, but only from inside, and those who may not."""
    return member, member.from_outside(), *denied_steps


@cache
def signing_key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, 2048)


def sign(**claims: Any) -> str:
    """Return a JWT that outlasts the test."""
    now = int(time.time())
    return jwt.encode(
        {"iat": now, "nbf": now, "exp": now + 7200, **claims},
        jwt.Key.load(signing_key(), "RS256"),
        headers={"kid": "key"},
    )


def generate_pgp_key() -> str:
    """Return an OpenPGP public key, in base64."""
    return b64encode(bytes(pysequoia.Tsk.generate("Holder <holder@example.test>").extract_certificate())).decode()


def reading_back(path: str, names: Sequence[str], defaults: Sequence[Any] = ()) -> Step:
    """Return a probe whose effects are the parameters that are no longer set: empty, or one of the defaults."""

    def find_unset(response: Response) -> Effects:
        values = {name: (response.body.get("data") or {}).get(name) for name in names}
        return {f"{name} is unset": not value or value in ("0s", *defaults) for name, value in values.items()}

    return read(path, inspect=find_unset).fixed()


def stored(step: Step, *, after: Sequence[Step] = (), in_vault: bool = False) -> Scenario:
    """Return the scenario of an object that is only read back. after: the writes that it needs."""
    writes = (*(earlier.fixed() for earlier in after), step)
    return Scenario(writes, (reading_back(step.path, list(step.body)),), in_vault=in_vault, is_read_back=True)


def at(step: Step, path: str) -> Step:
    """Return a step for another route with the same parameters."""
    return replace(step, path=path)
