"""How the two APIs and the two modes differ for a client of a real node."""

import base64
import itertools
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pysequoia
import pytest
import requests
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, own_cluster
from support.pytest_plugins.modes import SETTING, current_api
from support.vault.grpc_api import GrpcApi
from support.vault.vault_snapshots import Api

from holdfast.client import errors
from holdfast.client.calls import logical

running = own_cluster(1)

NUMBERS = itertools.count()
SPLIT = {"secret_shares": 1, "secret_threshold": 1}


@pytest.fixture
def api(running: Running, vault_mode: bool) -> Iterator[Api]:
    with closing(GrpcApi(running) if current_api() == "grpc" else Api.of_cluster(running)) as api:
        api.write(SETTING, enabled=vault_mode)
        yield api


def enable(api: Api, kind: str, **settings: Any) -> str:
    """Enable a secrets engine or an `auth/` method at a new path, always through HTTP, and return that path."""
    path = f"{kind}-{next(NUMBERS)}"
    table = "sys" if kind.startswith("auth/") else "sys/mounts"
    Api.request(api, "POST", f"{table}/{path}", {"type": kind.removeprefix("auth/"), **settings}).raise_for_status()
    return path


def status(api: Api, method: str, path: str, /, **body: Any) -> int:
    return api.request(method, path, body or None).status_code


def submit_shares(api: Api, running: Running, path: str, nonce: str) -> Any:
    responses = (api.write(path, key=share, nonce=nonce) for share in running.shares)
    return next(response for response in responses if response.get("complete"))


@pytest.mark.each_api
@pytest.mark.usefixtures("vault_api")
def test_lease_without_a_ttl_in_a_mount_with_a_high_maximum(api: Api) -> None:
    mount = enable(api, "ssh", config={"max_lease_ttl": "8760h"})
    api.write(f"{mount}/roles/otp", key_type="otp", default_user="ops", cidr_list="10.0.0.0/8")
    assert api.write(f"{mount}/creds/otp", ip="10.0.0.1")["lease_duration"] == 768 * 3600


@pytest.mark.mode_difference("token renewal")
def test_renewal_after_the_role_gained_a_policy(api: Api, applies: bool) -> None:
    mount = enable(api, "auth/approle")
    api.write(f"{mount}/role/app", role_id="app", token_policies="first")
    secret_id = api.write(f"{mount}/role/app/secret-id")["data"]["secret_id"]
    token = api.write(f"{mount}/login", role_id="app", secret_id=secret_id)["auth"]["client_token"]
    api.write(f"{mount}/role/app", token_policies="first,second")
    assert status(api, "POST", "auth/token/renew", token=token) == (200 if applies else 400)
    assert api.read("auth/token/lookup-self", token=token)["policies"] == ["default", "first"]


@pytest.mark.each_api
def test_status_of_system_operations(api: Api, vault_api: bool) -> None:
    assert status(api, "POST", "sys/rotate") == (204 if vault_api else 200)
    assert status(api, "POST", "sys/leases/revoke-prefix/auth/token/create/absent") == 200
    assert status(api, "GET", "sys/rekey/verify") == (400 if vault_api else 200)


@pytest.mark.each_api
def test_list_that_a_role_never_had(api: Api, vault_api: bool) -> None:
    role = f"auth/token/roles/app-{next(NUMBERS)}"
    api.write(role)
    assert api.read(role)["allowed_entity_aliases"] == (None if vault_api else [])


@pytest.mark.each_api
def test_cancelling_a_rekey_without_its_nonce(api: Api, vault_api: bool) -> None:
    nonce = api.write("sys/rekey/init", **SPLIT)["nonce"]
    api.request("DELETE", "sys/rekey/init")
    assert api.call("GET", "sys/rekey/init")["started"] is vault_api
    api.request("DELETE", "sys/rekey/init", {"nonce": nonce})


@pytest.mark.each_api
def test_encoding_of_new_unseal_keys(api: Api, running: Running, vault_api: bool) -> None:
    rekeyed = submit_shares(api, running, "sys/rekey/update", api.write("sys/rekey/init", **SPLIT)["nonce"])
    running.shares = rekeyed["keys"]
    (encoded,) = rekeyed["keys_base64"]
    assert encoded.startswith("hfs1.") is not vault_api
    assert rekeyed["keys"] == [base64.b64decode(encoded).hex() if vault_api else encoded]


@pytest.mark.each_api
def test_encoding_of_an_encrypted_root_token(api: Api, running: Running, vault_api: bool) -> None:
    certificate = pysequoia.Tsk.generate(user_ids=["Holder <holder@example.test>"]).extract_certificate()
    nonce = api.write("sys/generate-root/attempt", pgp_key=base64.b64encode(bytes(certificate)).decode())["nonce"]
    message = submit_shares(api, running, "sys/generate-root/update", nonce)["encoded_token"]
    assert base64.b64decode(message, validate=True) if vault_api else message.startswith("-----BEGIN PGP MESSAGE")


@pytest.mark.mode_difference("mounts without a token")
def test_listing_mounts_without_a_token(api: Api, applies: bool) -> None:
    assert api.request("GET", "sys/internal/ui/mounts", token="").status_code == (200 if applies else 403)


@pytest.mark.each_api
def test_path_with_an_empty_segment(api: Api, vault_api: bool) -> None:
    api.write("secret/data/app", data={"a": "b"})
    response = api.request("GET", "secret/data//app")
    assert [step.status_code for step in (*response.history, response)] == ([307, 200] if vault_api else [400])


def create_reader(api: Api, pattern: str) -> str:
    """Return a token that can read the paths of one rule."""
    name = f"reader-{next(NUMBERS)}"
    api.write(f"sys/policies/acl/{name}", policy=f'path "{pattern}" {{ capabilities = ["read"] }}')
    return api.request("POST", "auth/token/create", {"policies": [name]}).json()["auth"]["client_token"]


def test_head_request_after_a_cached_read(api: Api) -> None:
    api.write("secret/data/app", data={"a": "b"})
    token = create_reader(api, "secret/data/*")
    statuses = [api.request(method, "secret/data/app", token=token).status_code for method in ("GET", "GET", "HEAD")]
    assert statuses == [200, 200, 403]
    assert status(api, "HEAD", "secret/data/app") == 405
    assert status(api, "HEAD", "sys/health") == 200


@pytest.mark.each_api
def test_read_with_a_trailing_slash_after_a_cached_read(api: Api, vault_api: bool) -> None:
    for path in ("secret/data/app", f"{enable(api, 'kv')}/app", "cubbyhole/app"):
        api.write(path, data={"a": "b"})
        query = "?version=1" if "/data/" in path or current_api() == "vault" else ""  # gRPC rejects unknown parameters
        statuses = [status(api, "GET", path + end) for end in ("", "", "/", f"/{query}")]
        assert statuses == [200, 200, *[404 if vault_api else 200] * 2]
    tokens = [create_reader(api, pattern) for pattern in ("secret/data/app/*", "secret/data/app")]
    statuses = [api.request("GET", "secret/data/app/", token=token).status_code for token in tokens]
    assert statuses == ([404, 403] if vault_api else [403, 200])
    assert status(api, "GET", "secret/metadata/app/") == 200


@pytest.mark.each_api
def test_deletion_with_a_trailing_slash(api: Api, vault_api: bool) -> None:
    for path in ("secret/data/folder", f"{enable(api, 'kv')}/folder", "cubbyhole/folder"):
        api.write(path, data={"a": "b"})
        assert status(api, "DELETE", f"{path}/") == 400
        assert '"a"' in api.request("GET", path).text
    assert api.request("DELETE", "secret/data/folder/", token=create_reader(api, "secret/*")).status_code == 403


@pytest.mark.both_modes
@pytest.mark.parametrize("values", [1, 5000], ids=["small", "parsed in a thread"])
def test_body_with_invalid_bytes_is_rejected(api: Api, running: Running, values: int) -> None:
    body = b'{"a": "caf\xe9 \xe2\x82", "b": [%b0]}' % (b"0," * values)
    options = {"headers": {"X-Vault-Token": api.token}, "verify": str(running.cluster.ca_file)}
    assert requests.post(f"{api.url}/v1/cubbyhole/latin", body, timeout=60, **options).status_code == 400
    assert status(api, "GET", "cubbyhole/latin") == 404


def test_grpc_message_with_invalid_bytes_is_rejected(running: Running) -> None:
    call = logical.write("cubbyhole/latin", None)
    call.request.data = b'{"a": "caf\xe9"}'
    with running.client() as client, pytest.raises(errors.InvalidArgument):
        client.logical._run(call)


@pytest.mark.each_api
def test_write_of_an_insecure_setting(api: Api, vault_api: bool) -> None:
    path = f"{enable(api, 'auth/ldap')}/config"
    config = {"url": "ldaps://127.0.0.1:1", "userdn": "dc=example", "insecure_tls": True}
    response = api.request("POST", path, config)
    assert response.status_code == (204 if vault_api else 200)
    assert "insecure_tls" in (response.headers["X-Holdfast-Warnings"] if vault_api else response.text)
    assert path in str(api.read("sys/diagnostics"))
    assert Api.request(api, "POST", path, config | {"misspelled": "a"}).status_code == 200


def test_batch_may_be_larger_than_a_secret(api: Api) -> None:
    mount = enable(api, "transit")
    rows = [{"plaintext": "YWJj" * 133}] * 3300
    encrypted = api.write(f"{mount}/encrypt/new", batch_input=rows)["data"]["batch_results"]
    decrypted = api.write(f"{mount}/decrypt/new", batch_input=[{"ciphertext": row["ciphertext"]} for row in encrypted])
    assert [{"plaintext": row["plaintext"]} for row in decrypted["data"]["batch_results"]] == rows
    assert status(api, "POST", "cubbyhole/large", batch_input=rows) == 400


@pytest.mark.each_api
def test_unknown_logger(api: Api, vault_api: bool) -> None:
    assert status(api, "GET", "sys/loggers/absent") == (200 if vault_api else 404)
    assert status(api, "POST", "sys/loggers/absent", level="debug") == (400 if vault_api else 404)


@pytest.mark.each_api
def test_counters_have_a_rate_only_for_an_interval(api: Api, vault_api: bool) -> None:
    counters = eventually(lambda: api.call("GET", "sys/metrics")["Counters"], "requests are counted")
    assert {"Rate" in counter for counter in counters} == {vault_api}


@pytest.mark.each_api
def test_step_down_of_the_only_node(api: Api, vault_api: bool) -> None:
    assert status(api, "POST", "sys/step-down") == (204 if vault_api else 400)
    assert api.call("GET", "sys/leader")["is_self"]


@pytest.mark.each_api
def test_implied_kv_version(api: Api, vault_api: bool) -> None:
    assert api.read(f"sys/mounts/{enable(api, 'kv')}")["options"] == ({} if vault_api else {"version": "1"})


@pytest.mark.each_api
@pytest.mark.usefixtures("vault_api")
def test_author_of_an_undelete_that_changes_nothing(api: Api) -> None:
    mount = enable(api, "kv-v2")
    api.write(f"{mount}/data/app", data={"a": "b"})
    before = api.read(f"{mount}/metadata/app")["last_updated_by"]
    token = api.write("auth/token/create", display_name="other")["auth"]["client_token"]
    api.call("POST", f"{mount}/undelete/app", {"versions": [2]}, token=token)
    assert api.read(f"{mount}/metadata/app")["last_updated_by"] != before


@pytest.mark.each_api
def test_defaults_of_approle_radius_and_jwt(api: Api, vault_api: bool) -> None:
    role = f"{enable(api, 'auth/approle')}/role/app"
    api.write(role)
    secret_id = api.write(f"{role}/secret-id")["data"]["secret_id"]
    expiration = api.write(f"{role}/secret-id/lookup", secret_id=secret_id)["data"]["expiration_time"]
    assert expiration == ("0001-01-01T00:00:00Z" if vault_api else None)
    radius = f"{enable(api, 'auth/radius')}/config"
    api.write(radius, host="127.0.0.1", secret="shared")
    assert api.read(radius)["read_timeout"] == (10 if vault_api else 5)
    assert status(api, "GET", f"{enable(api, 'auth/jwt')}/config") == (404 if vault_api else 200)


@pytest.mark.each_api
def test_write_that_omits_bound_claims_type(api: Api, vault_api: bool) -> None:
    role = f"{enable(api, 'auth/jwt')}/role/app"
    required = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "app"}
    api.write(role, **required, bound_claims_type="glob")
    api.write(role, **required)
    assert api.read(role)["bound_claims_type"] == ("string" if vault_api else "glob")


@pytest.mark.each_api
def test_defaults_of_an_ldap_configuration(api: Api, vault_api: bool) -> None:
    path = f"{enable(api, 'auth/ldap')}/config"
    api.write(path, url="ldaps://127.0.0.1:1", userdn="dc=example")
    config = api.read(path)
    assert (config["request_timeout"], config["tls_max_version"]) == ((90, "tls12") if vault_api else (10, "tls13"))
    assert bool(config["groupfilter"]) is vault_api


@pytest.mark.each_api
@pytest.mark.usefixtures("vault_api")
def test_write_that_omits_the_username_template(api: Api) -> None:
    path = f"{enable(api, 'aws')}/config/root"
    api.write(path, access_key="a", secret_key="b", username_template="app-{{random 20}}")
    api.write(path, access_key="a", secret_key="b")
    assert api.read(path)["username_template"] == "app-{{random 20}}"


@pytest.mark.each_api
@pytest.mark.parametrize(("method", "path"), [("gcp", "config"), ("ldap", "config"), ("github", "map/teams/ops")])
def test_read_of_an_unwritten_object(api: Api, method: str, path: str, vault_api: bool) -> None:
    assert status(api, "GET", f"{enable(api, f'auth/{method}')}/{path}") == (200 if vault_api else 404)


@pytest.mark.mode_difference("Kubernetes engine")
def test_kubernetes_configuration_without_a_token(api: Api, applies: bool) -> None:
    response = api.request("POST", f"{enable(api, 'kubernetes')}/config", {"kubernetes_host": "https://127.0.0.1:1"})
    assert response.ok if applies else "Vault mode" in response.text


@pytest.mark.each_api
def test_hmac_key_without_a_size_and_a_missing_certificate_chain(api: Api, vault_api: bool) -> None:
    mount = enable(api, "transit")
    api.write(f"{mount}/keys/ec", type="ecdsa-p256")
    assert api.request("POST", f"{mount}/keys/mac", {"type": "hmac"}).ok is not vault_api
    assert api.request("GET", f"{mount}/export/certificate-chain/ec").ok is not vault_api


@pytest.mark.each_api
def test_unset_listing_visibility(api: Api, vault_api: bool) -> None:
    mounts: list[dict[str, Any]] = [*api.read("sys/mounts").values(), *api.read("sys/auth").values()]
    mounts += map(api.read, ("sys/mounts/secret", "sys/auth/token", "sys/internal/ui/mounts/secret"))
    mounts += api.read("sys/internal/ui/mounts")["secret"].values()
    settings = [mount["config"] for mount in mounts if "config" in mount]
    settings += map(api.read, ("sys/mounts/secret/tune", "sys/auth/token/tune"))
    assert {one.get("listing_visibility") for one in settings} == {None if vault_api else ""}


@pytest.mark.vault_mode(True)
def test_command_fails_to_delete_a_group_in_another_letter_case(api: Api, running: Running) -> None:
    api.write("identity/group/name/Admins")
    result = Holdfast(running).run("delete identity/group/name/admins")
    assert result.code == 2
    assert 'the group "Admins" was not deleted' in result.err
    assert api.read("identity/group/name/Admins")["name"] == "Admins"
