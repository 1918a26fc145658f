"""The reader of the manual: an administrator whose login expires, unlike a root token."""

import contextlib
import re
import shlex
from collections.abc import Iterator

from support.manual.logins import ADMINISTRATOR, MOUNT, log_in_with
from support.manual.pages import read_page
from support.manual.values import PASSWORD
from support.processes.running import Running, eventually

from holdfast.client import Client, errors

DISPLAY_NAME = f"{MOUNT}-ada"


def log_in(running: Running) -> str:
    """Return the token of a new login."""
    return log_in_with(running, "ada", ADMINISTRATOR)


def build_login_script() -> str:
    """Return commands for a shell that has a root token. They follow the recipe once, and set a login's token."""
    creation = re.search(r"```sh\n(.*?)```", read_page("recipes/create-an-administrator"), re.DOTALL)[1]
    password = f"printf %s {shlex.quote(PASSWORD)}"
    login = f"{password} | holdfast write -field=token auth/userpass/login/ada password=-"
    exists = "holdfast read auth/userpass/users/ada"
    return f"{exists} > /dev/null 2>&1 || {password} | {{\n{creation}}} >&2\nHOLDFAST_TOKEN=$({login})\n"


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
    except errors.NotFound, errors.PermissionDenied, errors.InvalidArgument:
        return None
