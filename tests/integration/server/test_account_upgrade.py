"""An upgrade binds the previous release's tokens and aliases to the users that exist, and its check names what ends."""

from typing import Any

import pytest
from support.node.subscriptions import SUBSCRIBE
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.released import LAST_RELEASE, install
from support.virtual.notified_sites import MANAGE

from holdfast.client.cli.operator.upgrade_check import review
from holdfast.client.upgrade.changes import accounts
from holdfast.client.upgrade.survey import Survey
from holdfast.proto.errors import Unauthenticated

pytestmark = pytest.mark.slow

PASSWORD = {"password": "correct horse battery"}


def test_tokens_and_aliases_belong_to_the_users_that_exist_at_the_upgrade() -> None:
    with (
        running_cluster(1, lambda cluster: install(cluster.nodes[0], LAST_RELEASE)) as running,
        running.client() as root,
    ):
        write = root.logical.write

        def log_in(name: str) -> dict[str, Any]:
            return write(f"auth/userpass/login/{name}", PASSWORD).auth

        def is_valid(auth: dict[str, Any]) -> bool:
            with running.client(token=auth["client_token"]) as client:
                try:
                    return bool(client.logical.read("auth/token/lookup-self"))
                except Unauthenticated:
                    return False

        # The previous release has a user with a login's alias, one with an operator's, and a deleted one.
        write("sys/auth/userpass", {"type": "userpass"})
        accessor = root.logical.read("sys/auth/userpass").data["accessor"]
        entity_id = write("identity/entity", {}).data["id"]
        write("identity/entity-alias", {"name": "linked", "mount_accessor": accessor, "canonical_id": entity_id})
        for name in ("ann", "linked", "gone"):
            write(f"auth/userpass/users/{name}", PASSWORD)
        ann, linked, gone = map(log_in, ("ann", "linked", "gone"))
        write("auth/userpass/users/ann", {"token_type": "batch"})
        batch = log_in("ann")
        root.logical.delete("auth/userpass/users/gone")

        # It also has a subscription of a role that limits its logins to a network.
        write("sys/policies/acl/subscriber", {"policy": MANAGE + SUBSCRIBE})
        write("sys/notifications/config", {"allowed_hosts": ["127.0.0.1:1"], "allowed_networks": ["127.0.0.0/8"]})
        for mount, networks in (("bound", "127.0.0.0/8"), ("free", [])):
            write(f"sys/auth/{mount}", {"type": "approle"})
            role = {"role_id": "web", "token_policies": "subscriber", "secret_id_bound_cidrs": networks}
            write(f"auth/{mount}/role/web", role)
            secret_id = write(f"auth/{mount}/role/web/secret-id", {}).data["secret_id"]
            token = write(f"auth/{mount}/login", {"role_id": "web", "secret_id": secret_id}).auth["client_token"]
            with running.client(token=token) as owner:
                owner.logical.write(f"sys/notifications/subscriptions/{mount}", {"url": "https://127.0.0.1:1/"})

        survey = Survey(root, review, None)
        assert {check.area: list(check.find(survey)) for check in accounts.CHECKS} == {
            "deleted users": [f"auth/userpass/users/gone: token with accessor {gone['accessor']}"],
            "subscription owners": [
                "sys/notifications/subscriptions/bound: its owner's role may have secret_id_bound_cidrs"
            ],
        }
        assert survey.gaps == []

        # The upgrade ends only the deleted user's token.
        (node,) = running.cluster.nodes
        node.kill()
        install(node, None)
        running.restart([node])
        eventually(lambda: root.kv.put("upgraded", {"a": "b"}), "the upgraded node serves")
        Holdfast(running)("operator feature-level raise -level=9")
        assert list(map(is_valid, (ann, batch, linked, gone))) == [True, True, True, False]
        assert log_in("ann")["entity_id"] == ann["entity_id"]

        # Later users inherit only the operator's alias.
        for name in ("ann", "linked", "gone"):
            root.logical.delete(f"auth/userpass/users/{name}")
            write(f"auth/userpass/users/{name}", PASSWORD)
        assert not any(map(is_valid, (ann, batch, linked, gone)))
        assert log_in("linked")["entity_id"] == entity_id
        assert log_in("ann")["entity_id"] != ann["entity_id"]
        assert log_in("gone")["entity_id"] != gone["entity_id"]
