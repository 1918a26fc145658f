"""identity/: entities, groups, aliases, identity tokens, the OIDC provider and MFA."""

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
    api.delete(f"{oidc}/key/apps")
