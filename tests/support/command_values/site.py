"""A development node at the default address, its objects, and a user's files. It needs a network of its own."""

import contextlib
import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.command_comparison.objects import PASSWORD, POLICY
from support.pytest_plugins.prerequisites import require
from support.vault.vault_snapshots import Api

from holdfast.client.config import DEFAULT_ADDRESS, TOKEN_FILE_NAME, write_token_file
from holdfast.client.contexts.model import parse_context
from holdfast.client.contexts.store import ContextStore

ADDRESS = f"http://{DEFAULT_ADDRESS}"
"""The intended address. An empty one falls back on the same port with TLS, which the node serves too."""
ROOT_TOKEN = "intended-token"

_CLOSED = "https://127.0.0.1:1"
_CLOUD_SETTINGS = {
    "AWS_ACCESS_KEY_ID": "sample",
    "AWS_SECRET_ACCESS_KEY": "sample",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_ENDPOINT_URL": _CLOSED,
    "AWS_MAX_ATTEMPTS": "1",
    "AZURE_TOKEN_CREDENTIALS": "AzureCliCredential",
}
"""They keep the clouds' libraries from looking for a metadata service."""


def require_own_network() -> None:
    """Bring up loopback, and fail if there is another interface: an empty address means a default one."""
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run this under `unshare --map-root-user --net`"
    subprocess.run([require("ip"), "link", "set", "lo", "up"], check=True)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ.update(_CLOUD_SETTINGS)


@contextlib.contextmanager
def start_node(directory: Path) -> Iterator[Api]:
    """Yield the API of a node. Its CA is `vault-ca.pem` in the directory."""
    flags = ["-dev", "-dev-no-store-token", f"-dev-root-token-id={ROOT_TOKEN}"]
    flags += [f"-dev-listen-address={DEFAULT_ADDRESS}", f"-dev-tls-cert-dir={directory}"]
    command = [Path(sys.executable).with_name("holdfastd"), "server", *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as node:
        try:
            assert any(line.startswith("Root Token") for line in node.stdout), "the node did not start"
            with contextlib.closing(Api(ADDRESS, ROOT_TOKEN)) as api:
                yield api
        finally:
            node.terminate()


def create_objects(api: Api, namespace: str) -> dict[str, str]:
    """Create what the samples name, in an existing namespace, and return the variables of the lines."""

    def write(path: str, wrap_ttl: str = "", **body: object) -> dict:
        headers = {"X-Vault-Namespace": namespace, "X-Vault-Wrap-TTL": wrap_ttl}
        return api.call("POST", path, body, headers={name: value for name, value in headers.items() if value})

    write("sys/namespaces/child")
    for path, kind in {"kv1": "kv", "kv2": "kv-v2", "ssh": "ssh", "transit": "transit"}.items():
        write(f"sys/mounts/{path}", type=kind, options={"version": "1"} if kind == "kv" else {})
    write("kv1/app/db", a="first")
    write("kv2/data/app/db", data={"a": "first"})
    earlier = datetime.now(UTC).isoformat()
    write("kv2/data/app/db", data={"a": "second"})
    write("ssh/config/ca", key_type="ed25519")
    write("ssh/roles/ca", key_type="ca", allow_user_certificates=True, allowed_users="*", allowed_extensions="*")
    write("ssh/roles/otp", key_type="otp", default_user="amy", cidr_list="127.0.0.0/8")
    write("sys/policies/acl/reader", policy=POLICY)
    write("sys/auth/userpass", type="userpass")
    for name in ("leaver", "left"):
        write(f"identity/entity/name/{name}")
    write("sys/person-removal/start", person="left")
    if not namespace:  # hashing a password is slow
        write("auth/userpass/users/amy", password=PASSWORD)
    return {
        "ADDRESS": ADDRESS,
        "CLOSED": _CLOSED,
        "EARLIER": earlier,
        "TOKEN": ROOT_TOKEN,
        "ACCESSOR": write("auth/token/create", policies=["reader"], ttl="1h")["auth"]["accessor"],
        "LEASE": write("ssh/creds/otp", ip="127.0.0.1")["lease_id"],
        "WRAPPED": write("sys/wrapping/wrap", "1h", a="b")["wrap_info"]["token"],
    }


def create_home(home: Path, other_token: str) -> None:
    """Create a user's files. The token file and the selected context are what an empty value falls back on."""
    home.mkdir()
    key = Ed25519PrivateKey.generate().public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    (home / "key.pub").write_bytes(key)
    (home / "policy.hcl").write_text(POLICY)
    (home / "request.json").write_text(json.dumps({"data": {"a": "new"}}))
    (home / "folder.json").write_text(json.dumps({"db": {"a": "new"}}))
    (home / "holdfast.toml").write_text('[environments]\nold = ["kv1/app/db"]\nnew = ["kv2/app/db"]\n')
    (home / ".env.example").write_text("a=\n")
    (home / "agent.hcl").write_text(
        'listener "tcp" {\n address = "127.0.0.1:5"\n tls_disable = true\n}\napi_proxy {}\n'
    )
    write_token_file(home / TOKEN_FILE_NAME, other_token)
    store = ContextStore(home)
    for name, token in (("prod", ROOT_TOKEN), ("other", other_token)):
        context = parse_context(name, {"addresses": [ADDRESS]}, home)
        store.save(context)
        store.save_token(context, token)
    store.select("other")
