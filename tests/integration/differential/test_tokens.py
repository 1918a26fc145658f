"""auth/token: creation, lookup, renewal, revocation, roles and tuning."""

from support.differential import Servers

LIMITED = {"ttl": "1h", "explicit_max_ttl": "2h", "num_uses": 5, "meta": {"a": "b"}, "display_name": "job"}


def test_tokens(servers: Servers) -> None:
    with servers.compare("tokens") as api:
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
