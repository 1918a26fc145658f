"""HashiCorp's KV plugin, unmodified, gives the same responses to generated requests in Holdfast and in Vault."""

import random
import re

import pytest
from support.processes.running import configured, eventually, running_cluster
from support.sample_plugins import binary as plugins
from support.servers.vault_server import TOKEN, vault_server

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

PROGRAM = "vault-plugin-secrets-kv"
KEYS = ("a", "A", "a/b", "a/b/c/d/e/f", "é ü", "50%25", "x" * 200)
VALUES = ("text", "", "é\u2028<&>", 0, -1.5, 2**70, True, None, [1, {"a": None}], {"nested": {"b": 1}}, "x" * 70_000)
POLICY = """
path "+/data/a" { capabilities = ["create", "read"] }
path "+/data/a/*" { capabilities = ["update", "patch", "delete"] }
path "+/metadata/*" { capabilities = ["list", "read"] }
"""
_TIME_OR_LEASE_SUFFIX = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z|/[\w-]{24}$")


def generate_request(rng):
    key, data = rng.choice(KEYS), {name: rng.choice(VALUES) for name in rng.sample("abc", rng.randrange(3))}
    written = {"data": data} | rng.choice(({}, {}, {"options": {"cas": rng.randrange(3)}}, {"unknown": 1}))
    settings = rng.choice(({"max_versions": rng.choice((0, 2, "x"))}, {"custom_metadata": {"owner": key[:9]}}, {}))
    choices = [
        *[("POST", f"data/{key}", written), ("GET", f"data/{key}", None)] * 3,
        ("PATCH", f"data/{key}", written),
        ("GET", f"{rng.choice(('data', 'subkeys'))}/{key}?version={rng.choice('0123x')}", None),
        (rng.choice(("GET", "GET", "DELETE")), f"{rng.choice(('data', 'metadata'))}/{key}", None),
        ("POST", f"{rng.choice(('delete', 'undelete', 'destroy'))}/{key}", {"versions": rng.sample(range(4), 2)}),
        (rng.choice(("POST", "PATCH")), rng.choice((f"metadata/{key}", "config")), settings),
        ("LIST", rng.choice(("metadata", "data")) + rng.choice(("", "/", f"/{key}", f"/{key}/")), None),
        (rng.choice(("GET", "LIST", "DELETE")), rng.choice(("config", "unknown", "")), None),
    ]
    return rng.choice(choices)


def normalized(value):
    if isinstance(value, dict):
        return {name: normalized(one) for name, one in value.items() if name not in ("request_id", "client_id")}
    if isinstance(value, str):
        return _TIME_OR_LEASE_SUFFIX.sub("*", value) if len(value) < 1000 else hash(value)
    return value


def observe(api, checksum):
    """Use version 1, let the plugin upgrade its storage, use version 2, reload the plugin, and use it again."""
    seen, rng = [], random.Random(1)
    api("PUT", f"sys/plugins/catalog/secret/{PROGRAM}", {"command": PROGRAM, "sha256": checksum})
    api("PUT", "sys/policies/acl/p", {"policy": POLICY})
    full, limited = (api("POST", "auth/token/create", {"policies": [name]})["auth"] for name in ("root", "p"))
    for change, parameters, probe in (
        ("sys/mounts/kv", {"type": PROGRAM}, "sys/mounts/kv"),
        ("sys/mounts/kv/tune", {"options": {"version": "2"}}, "kv/config"),
        ("sys/plugins/reload/backend", {"plugin": PROGRAM}, "kv/config"),
    ):
        api("POST", change, parameters)
        eventually(lambda probe=probe: api.send("GET", probe).ok, "the plugin serves")
        for _ in range(300):
            (method, path, data), token = generate_request(rng), rng.choice((full, full, limited))["client_token"]
            headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else {}
            response = api.send(method, f"kv/{path}", data, token=token, headers=headers)
            body = response.json() if response.content and response.status_code != 403 else None
            seen.append((change, method, path[:40], response.status_code, normalized(body)))
    return seen


def test_generated_requests_have_the_same_responses_as_in_vault(tmp_path):
    checksum = plugins.install(tmp_path, PROGRAM, PROGRAM)
    with vault_server(tmp_path) as vault:
        expected = observe(plugins.Api(vault.address, TOKEN), checksum)
    assert {status for *_, status, _ in expected} >= {200, 204, 400, 403, 404, 405}
    with running_cluster(1, configured(plugin_directory=str(tmp_path), plugin_allow_node_user=True)) as running:
        api = plugins.Api(f"https://{running.cluster.addresses[0]}", running.token, str(running.cluster.ca_file))
        plugins.assert_same(observe(api, checksum), expected)
