"""identity/: entities, groups, aliases, identity tokens, the OIDC provider and MFA."""

from typing import Any

from support.differential import Servers, Session


def test_identity(servers: Servers) -> None:
    with servers.compare("identity") as api:
        api.post("sys/auth/userpass", type="userpass")
        accessor = api.get("sys/auth/userpass")["data.accessor"]
        api.crud("identity/entity/name", {"policies": ["app"]}, {"metadata": {"a": "b"}})
        entity = api.post("identity/entity", name="ada")["data.id"]
        api.post("identity/entity", name="ada", policies=["app"])
        api.configure(f"identity/entity/id/{entity}", metadata={"a": "b"})
        alias = api.post("identity/entity-alias", name="ada", canonical_id=entity, mount_accessor=accessor)["data.id"]
        api.get(f"identity/entity-alias/id/{alias}")
        api.post("identity/lookup/entity", name="ada")
        api.post("identity/lookup/entity", name="absent")

        api.crud("identity/group/name", {"member_entity_ids": [entity]}, {"policies": ["app"]})
        group = api.post("identity/group", name="outside", type="external")["data.id"]
        api.reject("identity/group/name/outside", "group type cannot be changed", type="internal")
        api.reject("identity/group/name/outside", "member entities can't be set", member_entity_ids=[entity])
        api.post("identity/group-alias", name="ops", canonical_id=group, mount_accessor=accessor)
        api.post("identity/lookup/group", name="outside")
        implied = api.post("identity/group-alias", name="dev", mount_accessor=accessor)["data.canonical_id"]
        api.get(f"identity/group/id/{implied}")
        for kind in ("entity", "group", "entity-alias", "group-alias"):
            api.list(f"identity/{kind}/id")

        compare_oidc(api, entity, group)
        method = api.post("identity/mfa/method/totp", issuer="example")["data.method_id"]
        api.get(f"identity/mfa/method/totp/{method}")
        enforced = {"mfa_method_ids": [method], "identity_entity_ids": [entity]}
        api.crud("identity/mfa/login-enforcement", enforced, enforced)
        api.delete(f"identity/mfa/method/totp/{method}")


def test_names_and_deprecated_paths(servers: Servers) -> None:
    with servers.compare("identity") as api:
        api.post("sys/auth/userpass", type="userpass")
        mount = {"mount_accessor": api.get("sys/auth/userpass")["data.accessor"]}
        ids = {}
        for kind in ("entity", "group"):
            ids[kind] = api.post(f"identity/{kind}", name="/platform/admins", policies=["Deploy", "app"])["data.id"]
            other = api.post(f"identity/{kind}/name/Platform/admins")["data.id"]
            api.get(f"identity/{kind}/name/platform/ADMINS")
            api.post(f"identity/lookup/{kind}", name="/platform/admins")
            api.reject(f"identity/{kind}/id/{other}", f"{kind} name is already in use", name="/platform/admins")
            api.delete(f"identity/{kind}/name/Platform/admins")
            api.get(f"identity/{kind}/id/{other}", error="")

        alias = api.post("identity/alias", name="taken", entity_id=ids["entity"], **mount)["data.id"]
        api.post(f"identity/alias/id/{alias}", name="taken", **mount)
        api.reject("identity/alias", "Alias already exists", name="second", entity_id=ids["entity"], **mount)
        other = api.post("identity/persona", name="other")["data.id"]
        api.post(f"identity/persona/id/{other}", metadata={"a": "b"})
        free = api.post("identity/entity-alias", name="free", canonical_id=other, **mount)["data.id"]
        api.reject(f"identity/alias/id/{free}", "alias with combination of mount accessor", name="taken", **mount)
        for name, id_ in (("alias", alias), ("persona", free)):
            api.get(f"identity/{name}/id/{id_}")
            api.delete(f"identity/{name}/id/{id_}")
            api.get(f"identity/entity-alias/id/{id_}", error="")
        external = api.post("identity/group-alias", name="ops", **mount)["data.canonical_id"]
        api.reject("identity/group-alias", "group alias name is already in use", name="ops", **mount)
        for path in (
            f"group/id/{external}",
            f"group/id/{ids['group']}",
            f"entity/id/{ids['entity']}",
            "entity/name/other",
        ):
            api.delete(f"identity/{path}")


def test_objects_with_generated_ids_read_back(servers: Servers) -> None:
    with servers.compare("identity") as api:
        api.post("sys/auth/userpass", type="userpass")
        accessor = api.get("sys/auth/userpass")["data.accessor"]

        def create(path: str, **body: Any) -> str:
            return api.post(f"identity/{path}", **body)["data.method_id" if "mfa" in path else "data.id"]

        entity, group, parent = create("entity", name="one"), create("group", name="one"), create("group", name="two")
        alias, method = {"name": "one", "mount_accessor": accessor}, create("mfa/method/totp", issuer="one")
        owner = create("group", name="three", type="external")
        common = {"metadata": {"Key": "Value"}, "policies": ["Two", "one"]}
        totp = {"algorithm": "SHA256", "digits": 8, "key_size": 32, "max_validation_attempts": 3, "period": 60}
        targets = {"auth_method_accessors": [accessor], "identity_group_ids": [group], "identity_entity_ids": [entity]}
        objects: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
            "mfa/login-enforcement/one": ({"mfa_method_ids": [method], "auth_method_types": ["userpass"]}, targets),
            f"mfa/method/totp/{method}": (
                {"issuer": "two", "method_name": "One", "qr_size": 100, "skew": 0, **totp},
                {},
            ),
            f"entity-alias/id/{create('entity-alias', canonical_id=entity, **alias)}": (
                {**alias, "name": "two"},
                {"custom_metadata": common["metadata"]},
            ),
            f"group-alias/id/{create('group-alias', canonical_id=owner, **alias)}": (
                {**alias, "name": "two", "canonical_id": owner},
                {},
            ),
            f"group/id/{parent}": (
                {"name": "2"},
                {**common, "member_entity_ids": [entity], "member_group_ids": [group]},
            ),
            f"entity/id/{entity}": ({"name": "1"}, {**common, "disabled": True}),
        }
        for path, (base, values) in objects.items():
            for body in (values, {}, {name: type(value)() for name, value in values.items()}):
                api.configure(f"identity/{path}", **base, **body)
        for path in (*objects, f"group/id/{group}", f"group/id/{owner}"):
            api.delete(f"identity/{path}")


def compare_oidc(api: Session, entity: str, group: str) -> None:
    oidc = "identity/oidc"
    api.get(f"{oidc}/.well-known/openid-configuration", token="")
    api.crud(f"{oidc}/key", {"algorithm": "ES256"}, {"algorithm": "ES384", "allowed_client_ids": "*"})
    api.post(f"{oidc}/key/apps", algorithm="ES256", allowed_client_ids="*")
    api.crud(f"{oidc}/role", {"key": "apps"}, {"ttl": "1h"})
    api.crud(f"{oidc}/scope", {"template": '{"a": "b"}'}, {"description": "a scope"})
    api.crud(f"{oidc}/assignment", {"entity_ids": entity}, {"group_ids": group})
    api.crud(f"{oidc}/client", {"redirect_uris": "http://127.0.0.1:1", "key": "apps"}, {"assignments": "allow_all"})
    api.crud(f"{oidc}/provider", {"allowed_client_ids": "*"}, {"issuer": "https://id.example.test"})
    api.reject(f"{oidc}/key/apps", "unknown signing algorithm", algorithm="none")
    api.get(f"{oidc}/child/.well-known/keys", token="", error="invalid child issuer")
    api.post(f"{oidc}/provider/closed", allowed_client_ids="other")
    assert api.list(f"{oidc}/provider?allowed_client_id=mine").values("data.keys") == [["default"]] * 3
    api.delete(f"{oidc}/provider/closed")
    api.delete(f"{oidc}/key/apps")


def test_fields_are_null_until_written(servers: Servers) -> None:
    """The accepted difference for fields that were written empty would hide a difference in these."""
    with servers.compare("identity-nulls") as api:

        def check(path: str, **expected: Any) -> None:
            result = api.get(f"identity/{path}")
            for field, value in expected.items():
                assert result.values(f"data.{field}") == [value] * 3, (path, field)

        api.post("sys/auth/nulls", type="userpass")
        accessor = api.get("sys/auth/nulls")["data.accessor"]
        api.post("identity/group/name/unset")
        check("group/name/unset", policies=None, member_entity_ids=None)
        api.post("identity/group/name/unset", policies=[])
        check("group/name/unset", policies=[], member_entity_ids=None)
        api.post("identity/group/name/written", policies=[], member_entity_ids=[])
        check("group/name/written", policies=[], member_entity_ids=[])
        alias = api.post("identity/group-alias", name="nulls", mount_accessor=accessor)["data.id"]
        check(f"group-alias/id/{alias}", custom_metadata=None)
        alias = api.post("identity/entity-alias", name="created", mount_accessor=accessor)["data.id"]
        check(f"entity-alias/id/{alias}", custom_metadata={})

        api.post("auth/nulls/users/ann", password="long secret")
        entity = api.request("POST", "auth/nulls/login/ann", {"password": "long secret"}, token="")["auth.entity_id"]
        path = "entity-alias/id/" + api.get(f"identity/entity/id/{entity}")["data.aliases.0.id"]
        check(path, custom_metadata=None)
        for metadata in ({"a": "b"}, {}):
            api.post(f"identity/{path}", custom_metadata=metadata)
            check(path, custom_metadata=metadata)
