"""Binary secrets engines and auth methods on a cluster, compared with the same programs in Vault."""

import itertools
import json
import os
import re
import signal

import pytest
from support.processes.running import configured, eventually, read_files, running_cluster
from support.sample_plugins import binary as plugins
from support.servers.vault_server import TOKEN, vault_server

POLICY = """
path "s/data/new*" { capabilities = ["create"] }
path "s/data/limited" { capabilities = ["create", "update"], allowed_parameters = { "a" = ["1"] } }
path "s/root/echo" { capabilities = ["read"] }
path "s/system" { capabilities = ["read"] }
path "s/echo" { capabilities = ["read"] }
"""

_VARYING = re.compile(
    "request_id|lease_id|id|ID|password|client_token.*|.*accessor|token|entity_id|creation_time|.*uuid|cluster_id"
    "|remote_address|plugin_env|replication_state|options|plugin_tier|orphan"
)


class Api(plugins.Api):
    def set_up(self, checksums):
        for kind, name in (("secret", plugins.SECRETS), ("auth", plugins.AUTH)):
            self("PUT", f"sys/plugins/catalog/{kind}/{name}", {"command": name, "sha256": checksums[name]})
        config = {"passthrough_request_headers": ["X-Passed", "Authorization"], "max_lease_ttl": "2h"}
        config["allowed_response_headers"] = ["X-Allowed"]
        self("POST", "sys/mounts/s", {"type": plugins.SECRETS, "config": config | {"default_lease_ttl": "1h"}})
        self("POST", "sys/auth/a", {"type": plugins.AUTH})
        self("PUT", "sys/policies/acl/p", {"policy": POLICY})


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plugins")
    return directory, {name: plugins.install(directory, name) for name in (plugins.SECRETS, plugins.AUTH)}


@pytest.fixture(scope="module")
def running(installed):
    settings = {"plugin_allow_node_user": True, "cloud_identity_namespaces": ["own", "team"], "workers": 1}
    with running_cluster(3, configured(plugin_directory=str(installed[0]), **settings)) as cluster:
        with cluster.client() as client:
            eventually(lambda: [client.logical.write("sys/config/vault-mode", {"enabled": True})], "Vault mode")
        follower_of(cluster).set_up(installed[1])
        yield cluster


def follower_of(running):
    leader = running.cluster.wait_serving()
    node = next(node for node in running.cluster.nodes if node.running and node is not leader)
    return Api(f"https://{node.api_address}", running.token, str(running.cluster.ca_file))


def masked(value):
    if isinstance(value, dict):
        return {name: "*" if _VARYING.fullmatch(name) else masked(one) for name, one in value.items()}
    return [masked(one) for one in value] if isinstance(value, list) else value


def observe(api):
    """Use both plugins, and return each step's status and body."""
    seen, api.token = [], api("POST", "auth/token/create")["auth"]["client_token"]

    def step(method, path, data=None, *, only=None, **more):
        response = api.send(method, path, data, **more)
        body = response.json() if response.text.startswith("{") else response.text
        shown = body if only is None or (only is not status and not response.ok) else only(body)
        seen.append((method, path, response.status_code, masked(shown)))
        return body

    def status(_):
        return None

    step("POST", "s/data/a/b", {"number": 2**70, "text": "é"})
    step("POST", "s/data/a/b", {"again": True})
    step("POST", "s/data/a%25b", {"escaped": True})
    for method, path in (
        *(("GET", "s/data/a/b"), ("LIST", "s/data"), ("LIST", "s/data/a/"), ("LIST", "s/data/none")),
        *(("DELETE", "s/data/a/b"), ("GET", "s/data/a/b"), ("GET", "s/unknown"), ("POST", "s/unknown")),
        *(("DELETE", "s/echo"), ("GET", "s/raw"), ("GET", "s/raw?status=418"), ("GET", "s/error")),
        *(("GET", "s/error?code=409"), ("POST", "s/error?code=503"), ("GET", "s/error?code=503")),
        *(("GET", "s/error?code=x"), ("GET", "s/root/echo"), ("GET", "s/system")),
    ):
        step(method, path)
    step("POST", "s/echo", {"a": [1, None]}, headers={"X-Passed": "yes", "X-Other": "no"})
    step("GET", "s/public/echo", token="", only=lambda body: body["data"])
    step("GET", "s/echo", token="", only=status)
    step("GET", "sys/mounts/s", only=lambda body: body["data"]["running_sha256"])
    step("GET", "s/?help=1", only=lambda body: body["help"])
    step("GET", "s/creds/x?help=1", only=lambda body: "The max_ttl." in body["help"])
    step("GET", "sys/internal/specs/openapi", only=lambda body: sorted(p for p in body["paths"] if p.startswith("/s/")))

    secret = step("GET", "s/creds/web?ttl=60&max_ttl=600")
    step(
        "PUT",
        "sys/leases/renew",
        {"lease_id": secret["lease_id"], "increment": 120},
        only=lambda body: body["lease_duration"],
    )
    step("PUT", "sys/leases/renew", {"lease_id": secret["lease_id"]}, only=lambda body: body["lease_duration"])
    seen.append(api("GET", f"s/issued/{secret['data']['id']}")["data"])
    step("PUT", "sys/leases/revoke", {"lease_id": secret["lease_id"], "sync": True})
    step("LIST", "s/issued")
    wrapped = step("GET", "s/creds/web", headers={"X-Vault-Wrap-TTL": "60"}, only=lambda body: body["wrap_info"])
    step("POST", "sys/wrapping/unwrap", token=wrapped["wrap_info"]["token"], only=lambda body: body["data"])

    group = api("POST", "identity/group", {"name": "team", "type": "external", "policies": ["by-group"]})["data"]["id"]
    accessor = api("GET", "sys/auth")["data"]["a/"]["accessor"]
    api("POST", "identity/group-alias", {"name": "team", "mount_accessor": accessor, "canonical_id": group})
    former = {"username": "former", "password": "right"}
    for groups, expected in (({"groups": "team"}, ["by-group"]), ({}, [])):
        api("POST", "auth/a/users/former", {"password": "right", **groups})
        assert (api("POST", "auth/a/login", former)["auth"].get("identity_policies") or []) == expected
    step("POST", "auth/a/users/ann", {"password": "right", "policies": "p", "groups": "team", "ttl": 300})
    for _ in range(7):  # Vault locks out only the users of userpass, approle and ldap
        step("POST", "auth/a/login", {"username": "ann", "password": "wrong"}, token="")
    login = step(
        "POST", "auth/a/login", {"username": "ann", "password": "right"}, token="", only=lambda body: body["auth"]
    )
    token = login["auth"]["client_token"]
    step("GET", "s/echo", token=token)
    step(
        "GET",
        "s/system",
        token=token,
        only=lambda body: (body["data"]["groups"][0]["name"], masked(body["data"]["entity"]["aliases"])),
    )
    for path, data in (("new", {"a": 1}), ("new", {"a": 1}), ("limited", {"a": "1"}), ("limited", {"a": "2"})):
        step("POST", f"s/data/{path}", data, token=token, only=status)
    step("GET", "s/root/echo", token=token, only=status)
    step("POST", "auth/token/renew-self", token=token, only=lambda body: body["auth"]["lease_duration"])
    step("DELETE", "auth/a/users/ann")
    step("POST", "auth/token/renew-self", token=token, only=status)
    return seen


def outcome(response):
    body = response.json() if response.text.startswith("{") else response.text
    if isinstance(body, dict):
        body.pop("mount_type", None)  # Vault leaves it empty in unauthenticated and wrapped responses
    elif response.is_redirect:
        body = ""
    names = ("X-Allowed", "X-Other", "Location", "Cache-Control", "Pragma", "WWW-Authenticate")
    return response.status_code, masked(body), [response.headers.get(name) for name in names]


def ask_for(api, method, path, reply):
    """Make the plugin return a given response and error."""
    data = {"reply": json.dumps(reply)}
    return api.send(method, path, params=data) if method == "GET" else api.send(method, path, data)


SECOND = 10**9
HEADERS = {"headers": {"X-Allowed": ["a", "b"], "X-Other": ["c"]}}
RAW = {"http_status_code": 401, "http_content_type": "text/plain", "http_raw_body": "not base64"}
SECRET = {"secret": {"lease": 60 * SECOND, "internal_data": {"secret_type": "credential"}}}
RESPONSES = [
    *(None, {}, {"data": {}}, {"data": {"error": "text"}}, {"warnings": ["careful"]}, {"redirect": "/elsewhere"}),
    *({"data": {"error": "text", "data": data}} for data in (None, {"a": 1})),
    *({"data": {"error": "text", "other": 1}}, {"data": {"a": 1}, **HEADERS}, HEADERS, {"data": RAW, **HEADERS}),
    {"data": RAW | {"http_raw_cache_control": "max-age=5", "http_raw_pragma": "p", "http_www_authenticate": "Basic"}},
    {"data": {"http_status_code": 204}},
]
ERRORS = [
    *("other", "bad request", "unsupported operation", "unsupported path", "invalid request", "permission denied"),
    *("invalid credentials", "upstream rate limited", "rate limit quota exceeded", "lease count quota exceeded"),
    *("functionality on this path has been removed", "not found", "required index state not present"),
]


def observe_replies(api):
    replies = [{"response": response} for response in RESPONSES]
    errors = [*({"error": text} for text in ERRORS), {"error": "coded", "code": 409}]
    replies += [{"response": one, **error} for one in (None, {}, {"data": {"error": "text"}}) for error in errors]
    routes = (("GET", "s/reply"), ("POST", "s/public/reply"))
    cases = [(*route, reply) for route, reply in itertools.product(routes, replies)]
    stored = SECRET, SECRET | {"data": {"token": "x" * 50_000}}, {"data": {}, "wrap_info": {"ttl": 9 * SECOND}}
    cases += [("POST", "s/reply", {"response": response}) for response in stored]
    return [(str(case)[:200], outcome(ask_for(api, *case))) for case in cases]


def observe_logins(api):
    seen, common = [], {"lease": 60 * SECOND, "renewable": True, "metadata": {"a": "b"}, "policies": ["p"]}
    api("POST", "auth/a/users/cy", {"ttl": 90})
    variants = [
        *({}, {"policies": ["P", " q"]}, {"policies": ["root"]}, {"no_default_policy": True}, {"num_uses": 9}),
        *({"period": 30 * SECOND}, {"token_type": 2}, {"renewable": False}),
        {"internal_data": {"user": "cy", "renew_once": True}},
    ]
    for alias, variant in itertools.product((None, {"name": "cy"}, {"name": ""}), variants):
        auth = common | {"alias": alias, "internal_data": {"user": "cy"}} | variant
        responses = [ask_for(api, "POST", "auth/a/public/reply", {"response": {"auth": auth}})]
        if responses[0].ok:
            token = responses[0].json()["auth"]["client_token"]
            responses += [api.send("POST", "auth/token/renew", {"token": token}) for _ in range(2)]
        granted = [response.ok and response.json()["auth"] for response in responses]
        seen.append((alias, variant, [one and (masked(one), bool(one["entity_id"])) for one in granted]))
    return seen


def observe_bodies(api):
    kinds = ("application/json", "application/x-www-form-urlencoded", "application/octet-stream", "text/plain")
    seen = []
    for path, kind, body in itertools.product(
        ("s/echo", "s/binary/echo"), kinds, (b'{"a": 1}', b"a=1&b=%C3%A9", b"{\xff")
    ):
        response = api.send("POST", path, body=body, headers={"Content-Type": kind})
        seen.append((path, kind, body, response.ok and response.json()["data"]["data"]))
    return seen


def observe_enterprise_calls(api):
    """Return which calls are rejected as unsupported. Vault 1.21 lacks the SDK's method for registering a rotation."""
    errors = api("GET", "s/enterprise")["data"]
    return [(name, "not support" in error or "unknown method" in error) for name, error in errors.items()]


@pytest.fixture(scope="module")
def reference(installed):
    with vault_server(installed[0]) as vault:
        api = Api(vault.address, TOKEN)
        api.set_up(installed[1])
        yield api


@pytest.mark.parametrize("use", [observe, observe_replies, observe_logins, observe_bodies, observe_enterprise_calls])
def test_plugin_mount_responses_match_vault(running, reference, use):
    plugins.assert_same(use(follower_of(running)), use(reference))


def test_rate_limit_keeps_requests_from_the_plugin(running):
    api = follower_of(running)
    api("POST", "sys/quotas/rate-limit/one", {"path": "s/counter", "rate": 1, "interval": "1h"})
    statuses = [api.send("POST", "s/counter").status_code for _ in range(8)]
    api("DELETE", "sys/quotas/rate-limit/one")
    assert set(statuses) == {200, 429}
    eventually(lambda: api.send("GET", "s/counter").ok, "the quota is gone")
    assert api("GET", "s/counter")["data"]["stored"] == statuses.count(200)


def test_plugin_list_is_filtered(running):
    api = follower_of(running)
    listing = {"capabilities": ["list"], "list_scan_response_keys_filter_path": "{{ .path }}{{ .key }}"}
    rules = {"s/data/filtered/*": listing, "s/data/filtered/b": {"capabilities": ["read"]}}
    api("PUT", "sys/policies/acl/filtered", {"policy": json.dumps({"path": rules})})
    token = api("POST", "auth/token/create", {"policies": ["filtered"]})["auth"]["client_token"]
    assert api.send("LIST", "s/data/filtered", token=token).status_code == 404
    for name in "abc":
        api("POST", f"s/data/filtered/{name}", {"a": "b"})
    listed = api("LIST", "s/data/filtered", token=token, params={"limit": 1})
    for name in "abc":
        api("DELETE", f"s/data/filtered/{name}")
    assert listed["data"] == {"keys": ["b"]}


def test_login_without_an_alias_cannot_bypass_mfa(running):
    api, path = follower_of(running), "identity/mfa/login-enforcement/all"
    method = api("POST", "identity/mfa/method/totp", {"issuer": "test"})["data"]["method_id"]
    api("POST", path, {"mfa_method_ids": [method], "auth_method_types": [plugins.AUTH]})
    response = ask_for(api, "POST", "auth/a/public/reply", {"response": {"auth": {"policies": ["p"]}}})
    api("DELETE", path)
    assert response.status_code == 403


def test_namespace_has_its_own_logins_and_leases(running):
    api = follower_of(running)
    api("POST", "sys/namespaces/own")
    api("POST", "own/sys/mounts/s", {"type": plugins.SECRETS})
    api("POST", "own/sys/auth/a", {"type": plugins.AUTH})
    api("PUT", "own/sys/policies/acl/p", {"policy": 'path "s/*" { capabilities = ["read"] }'})
    api("POST", "own/auth/a/users/ann", {"password": "right", "policies": "p"})
    token = api("POST", "own/auth/a/login", {"username": "ann", "password": "right"})["auth"]["client_token"]
    assert api.send("GET", "s/echo", token=token).status_code == 403
    assert api("GET", "own/s/system", token=token)["data"]["entity"]["aliases"][0]["name"] == "ann"
    secret = api("GET", "own/s/creds/web", token=token)
    api("PUT", "own/sys/leases/renew", {"lease_id": secret["lease_id"]}, token=token)
    assert api("GET", f"own/s/issued/{secret['data']['id']}")["data"]["renewals"] == 1
    api("POST", "own/auth/token/renew-self", token=token)
    api("POST", "own/auth/token/revoke-self", token=token)
    eventually(lambda: api.send("LIST", "own/s/issued").status_code == 404, "the token's lease is revoked")


def test_follower_with_a_cached_decision_renews_through_the_plugin(running):
    api = follower_of(running)
    api("POST", "auth/a/users/bob", {"password": "right"})
    token = api("POST", "auth/a/login", {"username": "bob", "password": "right"})["auth"]["client_token"]
    other = api("POST", "auth/token/create", {"policies": ["default"], "ttl": "1h"})["auth"]["client_token"]
    for _ in range(3):
        api("POST", "auth/token/renew-self", token=other)
        api("GET", "auth/token/lookup-self", token=token)
        api("POST", "auth/token/renew-self", token=token)


def test_plugin_never_receives_the_token(running):
    api = follower_of(running)
    response = api.send("GET", "s/echo", headers={"Authorization": f"Bearer {running.token}"})
    assert response.json()["data"]["client_token"]
    assert running.token not in response.text


def test_storage_is_confined_to_a_mount_and_survives_a_move(running):
    api = follower_of(running)
    api("POST", "sys/namespaces/team")
    api("POST", "team/sys/mounts/s", {"type": plugins.SECRETS})
    api("POST", "team/s/data/hidden-name", {"value": "hidden-value"})
    assert api.send("GET", "s/data/hidden-name").status_code == 404
    api("POST", "team/sys/remount", {"from": "s", "to": "moved"})
    assert api("GET", "team/moved/data/hidden-name")["data"] == {"value": "hidden-value"}
    assert api("GET", "team/moved/echo")["data"]["mount_point"].endswith("moved/")
    files = read_files(running.cluster.directory)
    assert not [name for name, content in files.items() if b"hidden-name" in content or b"hidden-value" in content]


@pytest.mark.exhaustive
def test_crash_flood_and_stop_restart_the_plugin_without_an_election(running):
    def read_term():
        servers = api("GET", "sys/storage/raft/autopilot/state")["data"]["servers"]
        return max(server["last_term"] for server in servers.values())

    def read_pid():
        return eventually(lambda: api.send("GET", "s/process").json().get("data"), "the plugin serves")["pid"]

    api = follower_of(running)
    term, pids = read_term(), [read_pid()]
    for path in ("s/crash", "s/flood?megabytes=100"):
        assert not api.send("GET", path).ok
        pids.append(read_pid())
    os.kill(pids[-1], signal.SIGSTOP)
    assert not api.send("GET", "s/echo").ok
    assert (len({*pids, read_pid()}), read_term()) == (4, term)


def test_leases_survive_a_leader_kill(running):
    secret = follower_of(running)("GET", "s/creds/web")
    running.cluster.wait_serving().kill()
    api, issued = eventually(lambda: follower_of(running), "a new leader"), f"s/issued/{secret['data']['id']}"
    eventually(lambda: api.send("GET", issued).ok, "the plugin serves on the new leader")
    api("PUT", "sys/leases/revoke", {"lease_id": secret["lease_id"], "sync": True})
    assert api.send("GET", issued).status_code == 404
