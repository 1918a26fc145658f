"""Behaviour that all paths share: the response envelope, errors and the conversion of values."""

from support.differential import Servers
from support.differential.session import Server

ROLE = "auth/approle/role/web"

ACCEPTED = {
    "local_secret_ids": ["", "0", "f", "F", "FALSE", 0],
    "token_no_default_policy": ["1", "", "t", "0", "True", "f", 1, 0],
    "token_ttl": ["90", "", "1.5h", 0, "2d", 60],
    "token_num_uses": ["3", "", 4],
    "token_policies": ["a, b", "", ["a", 7], [], 7, {}, [1.5]],
}
REJECTED = {"token_no_default_policy": ["yes", 2, []], "token_ttl": ["soon", -1, True], "token_num_uses": ["x", 1.5]}


def redirect_of(server: Server, path: str) -> tuple[int, str]:
    response = server.http.get(f"{server.url}/v1/{path}", allow_redirects=False, timeout=120)
    return response.status_code, response.headers["Location"]


def test_general(servers: Servers) -> None:
    with servers.compare("general", "omitted-parameters") as api:
        api.get("absent/path", error="no handler for route")
        api.get("sys/health")
        for path in ("secret/data//app?version=1", "/sys/health", "secret/metadata/a//"):
            assert len({redirect_of(server, path) for server in servers.all}) == 1
        api.get("sys/mounts", token="", error="permission denied")
        api.get("sys/mounts", token="wrong", error="permission denied")
        api.reject("sys/policies/acl/empty", policy="")
        api.reject("sys/generate-root/update", key="a", nonce="b")

        api.post("sys/auth/approle", type="approle")
        for name, values in ACCEPTED.items():
            for value in values:
                api.configure(ROLE, **{name: value})
                if name == "local_secret_ids":  # Vault accepts it only for a new role
                    api.delete(ROLE)
        for name, values in REJECTED.items():
            for value in values:
                api.reject(ROLE, **{name: value})
        api.get(f"{ROLE}/token-bound-cidrs")
        for value in (True, False, None):
            api.reject(ROLE, "can only be modified during role creation", local_secret_ids=value)
        for method in ("POST", "DELETE"):
            api.request(method, f"{ROLE}/local-secret-ids", {"local_secret_ids": False}, error="unsupported operation")
        for name in ("secret_id_bound_cidrs", "token_bound_cidrs"):
            path = f"{ROLE}/{name.replace('_', '-')}"
            api.configure(ROLE, **{name: []})
            api.get(path)
            api.delete(path)
            api.get(path)
        for number in (12345, 1.25):
            api.configure(f"{ROLE}/role-id", role_id=number)

        api.post("sys/auth/jwt", type="jwt")
        api.configure("auth/jwt/role/web", role_type="jwt", user_claim="sub", bound_subject="a")

        entity = "identity/entity/name/ada"
        for metadata in ([{"a": "b"}, {"c": "d"}], {"number": 7, "flag": True}, ["a=b"]):
            api.configure(entity, metadata=metadata)
            api.delete(entity)
        for settings in ({"policies": [], "member_entity_ids": []}, {"metadata": {"a": "b"}}):
            api.configure("identity/group/name/empty", **settings)  # in Vault, the second write changes [] to null
        alias = {"name": "ada", "mount_accessor": api.get("sys/auth/approle")["data.accessor"]}
        created = api.post("identity/entity-alias", **alias)
        for _ in range(2):  # in Vault, writing the entity changes the alias's custom_metadata from {} to null
            api.get(f"identity/entity-alias/id/{created['data.id']}")
            api.post(f"identity/entity/id/{created['data.canonical_id']}", policies="a")
        api.get("sys/mounts/cubbyhole")
        for name, options in (("null", None), ("empty", {})):
            api.configure(f"sys/mounts/{name}", type="rabbitmq", options=options)
            api.configure(f"{name}/roles/app", tags="a", vhost_topics=None if options is None else "{}")
        api.post("sys/mounts/kv", type="kv", options=[{"version": 1}])
        api.get("sys/mounts/kv/tune")

        api.post("sys/mounts/pki", type="pki")
        api.reject("pki/issuer/absent/revoke")
        api.post("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="")
        for names in (["ocsp_servers"], ["issuing_certificates"], []):
            api.configure("pki/issuer/default", **dict.fromkeys(names, "http://127.0.0.1:1"))
        api.configure("pki/roles/domain", allowed_domains="example.test", key_type="ec")
        api.post("pki/roles/web", allow_any_name="1", key_type="ec", ttl="1h", max_ttl="")
        api.post("pki/issue/web", common_name="web.example.test", ttl="")
