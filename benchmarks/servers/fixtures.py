"""The setup of every server: a policy, a non-root token, an AppRole role and a userpass user."""

from base64 import b64encode
from secrets import token_urlsafe

from holdfast.benchmarks import sample_secrets
from holdfast.benchmarks.servers.contract import Access, Admin, ServerError

NAME = "bench"
MACHINES, PERSONS = f"{NAME}-approle", f"{NAME}-userpass"
"""The mount paths of the auth methods."""
ENCRYPT = f"{NAME}-transit/encrypt/{NAME}"
"""The transit encryption path."""
IMPORT = "secret/import"
"""The bulk import path."""

_TOP = sample_secrets.TOP
_POLICY = f"""
path "secret/data/{_TOP}/*" {{ capabilities = ["create", "read", "update"] }}
path "secret/metadata/{_TOP}/*" {{ capabilities = ["read", "list"] }}
path "{IMPORT}" {{ capabilities = ["update", "sudo"] }}
path "{ENCRYPT}" {{ capabilities = ["update"] }}
"""


def prepare(admin: Admin) -> Access:
    """Create the fixtures, overwriting those of an earlier run, and return the credentials."""
    admin.write(f"sys/policies/acl/{NAME}", {"policy": _POLICY})
    for kind, path in (("approle", MACHINES), ("userpass", PERSONS)):
        if f"{path}/" not in _enabled(admin):
            admin.write(f"sys/auth/{path}", {"type": kind})
    role, policies = f"auth/{MACHINES}/role/{NAME}", {"token_policies": [NAME], "token_ttl": "1h"}
    admin.write(role, policies)
    password = token_urlsafe(18)
    admin.write(f"auth/{PERSONS}/users/{NAME}", {"password": password, **policies})
    response = admin.write("auth/token/create", {"policies": [NAME], "ttl": "24h", "no_parent": True})
    try:
        return Access(
            token=response["auth"]["client_token"],
            role_id=admin.read(f"{role}/role-id")["data"]["role_id"],
            secret_id=admin.write(f"{role}/secret-id", {})["data"]["secret_id"],
            password=password,
            encrypts=_has_transit(admin),
        )
    except KeyError, TypeError:
        raise ServerError("the server's response has no token, role ID or secret ID") from None


def _has_transit(admin: Admin) -> bool:
    mount = ENCRYPT.partition("/")[0]
    try:
        if f"{mount}/" not in (mounts := admin.read("sys/mounts")).get("data", mounts):
            admin.write(f"sys/mounts/{mount}", {"type": "transit"})
        admin.write(f"{mount}/keys/{NAME}", {})
    except ServerError:
        return False
    return True


def passwords(count: int) -> list[dict[str, str]]:
    """Return the `batch_input` of one encryption request."""
    return [
        {"plaintext": b64encode(sample_secrets.content(number)["password"].encode()).decode()}
        for number in range(count)
    ]


def _enabled(admin: Admin) -> dict[str, object]:
    response = admin.read("sys/auth")
    return dict(response.get("data") or response)
