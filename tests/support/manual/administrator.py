"""The reader of the manual: an administrator whose login expires, unlike a root token."""

import contextlib
from collections.abc import Iterator

from support.processes.running import Running, eventually

from holdfast.client import Client, errors

POLICY = 'path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }'
DISPLAY_NAME = "ops-ada"


def log_in(running: Running) -> str:
    """Return the token of a new login."""
    with running.client() as root:
        if "ops/" not in root.logical.read("sys/auth").data:
            root.logical.write("sys/policies/acl/administrator", {"policy": POLICY})
            root.logical.write("sys/auth/ops", {"type": "userpass"})
            user = {"password": "correct-horse", "token_policies": "administrator", "token_ttl": "1h"}
            root.logical.write("auth/ops/users/ada", user)
        return root.logical.write("auth/ops/login/ada", {"password": "correct-horse"}).auth["client_token"]


def expire_login(running: Running, token: str) -> None:
    """Let a login expire. Fail if that ends a token or access key that was reported to last longer than the login."""
    with running.client() as root:
        login = root.logical.write("auth/token/lookup", {"token": token}).data
        tokens = [_look_up(root, accessor) for accessor in root.logical.list("auth/token/accessors").data["keys"]]
        # In a shared cluster, the tokens of earlier tests can expire at any time.
        newer = [one for one in tokens if one and one["creation_time"] >= login["creation_time"]]
        lasting = [one for one in newer if one.get("period") or one["creation_ttl"] > login["creation_ttl"]]
        root.logical.write("auth/token/renew", {"token": token, "increment": "1s"})
        eventually(lambda: not _look_up(root, login["accessor"]), "the login expires", every_s=0.25)
        ended = [(one["path"], one["policies"]) for one in lasting if not _look_up(root, one["accessor"])]
    assert not ended, f"these tokens ended with the administrator's login: {ended}"


@contextlib.contextmanager
def administrator(running: Running) -> Iterator[str]:
    """Yield the token of a login that expires after the block."""
    token = log_in(running)
    yield token
    expire_login(running, token)


def _look_up(root: Client, accessor: str) -> dict | None:
    try:
        return root.logical.write("auth/token/lookup-accessor", {"accessor": accessor}).data
    except (errors.NotFound, errors.PermissionDenied, errors.InvalidArgument):
        return None
