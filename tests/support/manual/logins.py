"""The logins with which the manual's pages run. Their policies are read from the pages."""

import contextlib
from collections.abc import Iterator, Mapping

from support.manual import pages
from support.manual.values import PASSWORD
from support.processes.running import Running
from support.pytest_plugins.root_tokens import accepted_tokens

ADMINISTRATOR = {"admin": pages.find_policy("recipes/create-an-administrator", "admin")}
TEAM = {"team-shop": pages.find_policy("recipes/team-access", "team-shop")}
"""Each has the text of a policy, by its name."""

MOUNT = "ops"
"""Not `userpass`, which the pages enable and disable."""


def log_in_with(running: Running, user: str, policies: Mapping[str, str]) -> str:
    """Return the token of a new login. The user and the policies are created unless they exist."""
    with running.client() as root:
        if f"{MOUNT}/" not in root.logical.read("sys/auth").data:
            root.logical.write(f"sys/auth/{MOUNT}", {"type": "userpass"})
        existing = root.logical.list("sys/policies/acl").data["keys"]
        for name in policies.keys() - existing:
            root.logical.write(f"sys/policies/acl/{name}", {"policy": policies[name]})
        settings = {"password": PASSWORD, "token_policies": list(policies), "token_ttl": "1h"}
        root.logical.write(f"auth/{MOUNT}/users/{user}", settings)
        token = root.logical.write(f"auth/{MOUNT}/login/{user}", {"password": PASSWORD}).auth["client_token"]
    accepted_tokens.add(token)
    return token


def log_in_reader(running: Running, page: str) -> str:
    """Return the token of the login that a page tells its reader to have."""
    if not pages.is_for_team_member(page):
        return log_in_with(running, "ada", ADMINISTRATOR)
    rules = pages.find_permissions(page)
    return log_in_with(running, "tom", TEAM | ({page.rpartition("/")[2]: rules} if rules else {}))


@contextlib.contextmanager
def as_root(page: str, token: str) -> Iterator[str]:
    """Let commands use a root token, for a page that names it."""
    assert pages.names_root_token(page), f"{page}.md does not mention the root token"
    accepted_tokens.add(token)
    try:
        yield token
    finally:
        accepted_tokens.discard(token)
