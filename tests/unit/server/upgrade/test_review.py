"""The upgrade check's review of policies, of vault.hcl and of the members."""

from pathlib import Path
from unittest import mock

import pytest

from holdfast.client.operator_results import Peer
from holdfast.client.upgrade import checks
from holdfast.server.upgrade.node import review_node
from holdfast.server.upgrade.policies import review_policies

MOUNTS = [("", "sys/", "sys"), ("", "secret/", "kv"), ("", "transit/", "transit"), ("team/", "pki/", "pki")]
EVERYTHING = "create read update patch delete list sudo"


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ({"transit/+/orders": "update"}, "transit/versions/orders"),
        ({"transit/+/{{identity.entity.id}}": "update"}, "transit/versions/NAME"),
        ({"team/pki/*": "read"}, "team/pki/managed/private/"),
        ({"sys/audit-*": "update"}, "sys/audit-search"),
        ({"secret/metadata/a": "list", "secret/data/a/*": "read"}, "no list on the subfolders"),
        ({"secret/metadata/a/*": "list", "secret/data/a/*": "read"}, ""),
        ({"transit/versions/*": "update", "transit/encrypt/*": "update", "pki/*": "read"}, ""),
        ({"secret/*": "read list"}, ""),
        ({"*": EVERYTHING}, ""),
    ],
)
def test_rules_that_grant_less_are_named(rules: dict[str, str], expected: str) -> None:
    text = "\n".join(f'path "{path}" {{ capabilities = {names.split()} }}' for path, names in rules.items())
    review = review_policies([("", "app", text.replace("'", '"'))], MOUNTS)
    findings = "\n".join(review["wildcards"] + review["recursive_lists"])
    assert expected in findings if expected else not findings


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ({"auth/Apps/role/Billing/secret-id": "update"}, "mixed_case"),
        ({"auth/+/role/Bill*": "read"}, "mixed_case"),
        ({"auth/Apps/role/{{identity.entity.name}}/*": "update"}, "mixed_case"),
        ({"sys/policies/acl/Team": "read"}, "mixed_case"),
        ({"auth/Apps/role/Billing": "update", "auth/Apps/role/*": "read"}, "mixed_case"),
        ({"auth/Apps/role/Billing": "read", "auth/Apps/role/billing": "read"}, ""),
        ({"auth/Apps/role/Billing": "read", "auth/Apps/role/billing": "deny"}, ""),
        ({"auth/Apps/role/Billing": "deny"}, ""),
        ({"auth/Apps/role/*": "read", "secret/data/Billing": "read"}, ""),
        ({"auth/token/create*": "update"}, "orphan_creation"),
        ({"auth/token/create": "update sudo"}, "orphan_creation"),
        ({"auth/token/create": "update"}, ""),
    ],
)
def test_rules_that_grant_more_are_named(rules: dict[str, str], expected: str) -> None:
    text = "\n".join(f'path "{path}" {{ capabilities = {names.split()} }}' for path, names in rules.items())
    mounts = [*MOUNTS, ("", "auth/Apps/", "auth/approle"), ("", "auth/token/", "auth/token")]
    review = review_policies([("", "app", text.replace("'", '"'))], mounts)
    assert " ".join(name for name in ("mixed_case", "orphan_creation") for _ in review[name]) == expected


def test_changed_settings_of_vault_hcl_are_named_and_nothing_is_created(tmp_path: Path) -> None:
    file = tmp_path / "vault.hcl"
    file.write_text(f"""
        api_addr = "http://127.0.0.1:1"
        cluster_addr = "https://127.0.0.1:2"
        max_lease_ttl = "9000h"
        vault_mode = true
        seal_on_quorum_loss = false
        on_quorum_return = "auto"
        quorum_loss_grace = "1m"
        share_with_peers = "perhaps"
        storage "raft" {{ path = "{tmp_path}/data" node_id = "n1" }}
        listener "tcp" {{
          address = "127.0.0.1:1"
          tls_disable = true
          telemetry {{ unauthenticated_metrics_access = true }}
        }}
        seal "transit" {{ address = "http://127.0.0.1" key_name = "k" token = "t" }}
    """)
    devices = {"file/": {"type": "file", "options": {"file_path": f"{tmp_path}/audit.log", "hmac_accessor": "true"}}}
    devices["vault/"] = {"type": "file", "options": {"path": f"{tmp_path}/b.log", "elide_list_responses": "true"}}
    assert review_node(file, devices) == {
        "errors": [],
        "missing_libraries": [],
        "node_id": "n1",
        "cluster_address": "127.0.0.1:2",
        "audit": {"file/": "", "vault/": ""},
        "proxy_variables": ["vault_mode"],
        "quorum_loss": ["seal_on_quorum_loss = false", "quorum_loss_grace = 60s"],
        "default_ttl": ["max_lease_ttl"],
        "transit_seals": ["seal transit"],
        "declared_seals": {
            "transit": {
                "type": "transit",
                "parameters": {"address": "http://127.0.0.1:80", "key": "k", "mount": "transit"},
                "overridden": ["address"],
                "problem": "",
            }
        },
        "public_metrics": ["listener 127.0.0.1:1"],
    }
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize(
    ("followers", "outages"),
    [
        ("up up", []),
        ("up sealed", [False]),
        ("sealed sealed", [True, True]),
        ("up down", [True]),
        ("up up up down", [False]),
    ],
)
def test_members_fail_the_check_if_no_further_node_can_stop(followers: str, outages: list[bool]) -> None:
    survey = mock.Mock()
    survey.client.raft.list_peers().peers = [
        Peer(
            node_id=state,
            cluster_address="",
            api_address="",
            voter=True,
            leader=state == "leader",
            connected=state != "down",
            eligible=state != "sealed",
        )
        for state in ("leader", *followers.split())
    ]
    assert [isinstance(finding, checks.Outage) for finding in checks.members(survey)] == outages
