"""auth/token: creation, lookup, renewal, revocation, roles and tuning."""

import json

from support.differential import Servers

from holdfast.core.tokens.creation import CREATE_FIELDS

LIMITED = {"ttl": "1h", "explicit_max_ttl": "2h", "num_uses": 5, "meta": {"a": "b"}, "display_name": "job"}


def test_tokens(servers: Servers) -> None:
    with servers.compare("tokens", "missing-revocations") as api:
        api.post("sys/policies/acl/app", policy='path "secret/*" { capabilities = ["read"] }')
        api.crud("auth/token/roles", {"allowed_policies": "app"}, {"orphan": "1"})
        api.post("auth/token/roles/app", allowed_policies="app")
        for path, options in (
            ("create/app", {}),
            ("create-orphan", {"ttl": "1h"}),
            ("create", {"type": "batch", "ttl": "1h"}),
            ("create", {"period": "1h", "no_default_policy": True}),
            ("create", LIMITED),
        ):
            created = api.post(f"auth/token/{path}", policies=["app"], **options)
            token, accessor = created["auth.client_token"], created["auth.accessor"]
            api.post("auth/token/lookup", token=token)
        api.get("auth/token/lookup-self", token=token)
        api.post("auth/token/renew", token=token, increment="9h")
        api.post("auth/token/lookup-accessor", accessor=accessor)
        api.post("auth/token/renew-accessor", accessor=accessor, increment="30m")
        api.post("auth/token/renew-accessor", accessor=accessor)
        api.post("auth/token/revoke-accessor", accessor=accessor)
        api.reject("auth/token/lookup-accessor", "invalid accessor", accessor=accessor)
        api.post("auth/token/revoke", token=token)
        api.reject("auth/token/lookup", "bad token", token=token)
        api.reject("auth/token/create/absent", "unknown role absent")
        api.reject("auth/token/create/app", policies=["other"])

        api.configure("sys/auth/token/tune", default_lease_ttl="48h", max_lease_ttl="72h")
        token = api.post("auth/token/create", policies=["app"])["auth.client_token"]
        api.request("POST", "auth/token/renew-self", {"increment": "100h"}, token=token)
        api.post("auth/token/create", policies=["app"], ttl="100h")
        api.post("auth/token/create/app", type="batch")
        api.configure("sys/auth/token/tune", default_lease_ttl="system", max_lease_ttl="system")
        api.post("auth/token/create", policies=["app"])


def test_entity_alias_and_path_suffix(servers: Servers) -> None:
    with servers.compare("tokens") as api:
        accessor = api.get("sys/auth/token")["data.accessor"]
        entity = api.post("identity/entity", name="job", policies=["app"])["data.id"]
        api.post("identity/entity-alias", name="Job-1", canonical_id=entity, mount_accessor=accessor)
        role = {"allowed_policies": "default", "allowed_entity_aliases": ["JOB-*", "web"], "path_suffix": "v1-x"}
        api.configure("auth/token/roles/jobs", **role)
        for alias in ("job-1", "web"):
            created = api.post("auth/token/create/jobs", entity_alias=alias)
            api.post("auth/token/lookup", token=created["auth.client_token"])
        api.reject("auth/token/create/jobs", "invalid 'entity_alias' value", entity_alias="other")
        api.reject("auth/token/create", "only allowed in combination with token role", entity_alias="web")
        api.reject("auth/token/roles/jobs", path_suffix="a..b")
        api.post("sys/leases/revoke-prefix/auth/token/create/jobs/v1-x")
        api.reject("auth/token/lookup", "bad token", token=created["auth.client_token"])
        for id_ in (entity, created["auth.entity_id"]):
            api.delete(f"identity/entity/id/{id_}")
        api.delete("auth/token/roles/jobs")


def test_forbidden_children(servers: Servers) -> None:
    with servers.compare("tokens") as api:
        api.post("sys/policies/acl/app", policy='path "auth/token/create" { capabilities = ["update"] }')
        token = api.post("auth/token/create", policies=["app"])["auth.client_token"]
        for body, phrase in (
            ({"policies": ["root"]}, "child policies must be subset of parent"),
            ({"no_parent": True}, "root or sudo privileges required to create orphan token"),
            ({"period": "1h"}, "root or sudo privileges required to create periodic token"),
        ):
            api.request("POST", "auth/token/create", body, token=token, error=phrase)


def test_renewal_uses_the_roles_current_ttl(servers: Servers) -> None:
    with servers.compare("tokens") as api:
        api.post("sys/auth/userpass", type="userpass")
        api.post("auth/userpass/users/ann", password="correct-horse", token_ttl="1h")
        auth = api.post("auth/userpass/login/ann", password="correct-horse")
        api.post("auth/userpass/users/ann", token_ttl="5h")
        for body in ({"increment": "2h"}, {}):
            api.request("POST", "auth/token/renew-self", body, token=auth["auth.client_token"])
        api.delete(f"identity/entity/id/{auth['auth.entity_id']}")


def test_wrapping_token_in_the_header(servers: Servers) -> None:
    with servers.compare("tokens") as api:
        wrapped = api.request("POST", "sys/wrapping/wrap", {"a": "b"}, headers={"X-Vault-Wrap-TTL": "1h"})
        token = wrapped["wrap_info.token"]
        for method in ("GET", "POST"):
            api.request(method, "sys/wrapping/lookup", token=token)
        texts = api.get("cubbyhole/response", token=token).values("data.response")
        assert [json.loads(text)["data"] for text in texts] == [{"a": "b"}] * 3
        api.get("cubbyhole/response", token=token, error="permission denied")
        api.post("cubbyhole/response", response="an ordinary secret")
        api.get("cubbyhole/response")
        api.delete("cubbyhole/response")


def test_null_parameters_of_token_creation(servers: Servers) -> None:
    with servers.compare("tokens") as api:
        api.post("auth/token/roles/app", allowed_policies="app")
        for path in ("create", "create-orphan", "create/app"):
            for name in CREATE_FIELDS:
                created = api.post(f"auth/token/{path}", **{"policies": ["app"], "ttl": "1h", name: None})
                api.post("auth/token/lookup", token=created["auth.client_token"])
