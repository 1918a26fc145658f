"""Behaviour that all paths share: the response envelope, errors and the conversion of values."""

from support.differential import Servers


def test_general(servers: Servers) -> None:
    with servers.compare("general") as api:
        api.get("absent/path", error="no handler for route")
        api.get("sys/mounts", token="", error="permission denied")
        api.get("sys/mounts", token="wrong", error="permission denied")
        api.post("sys/auth/approle", type="approle")
        api.post("auth/approle/role/web", token_ttl="1h")
        api.get("auth/approle/role/web/token-bound-cidrs")
