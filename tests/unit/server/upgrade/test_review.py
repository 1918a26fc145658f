"""The upgrade check's review of vault.hcl, of the members and of the feature level."""

from pathlib import Path
from unittest import mock

import pytest

from holdfast.client import feature_levels
from holdfast.client.operator_results import Peer
from holdfast.client.upgrade.changes import CHANGES
from holdfast.client.upgrade.check import Outage
from holdfast.client.upgrade.preconditions import find_outdated, find_unfit_voters
from holdfast.client.upgrade.report import check_upgrade
from holdfast.client.upgrade.survey import Survey
from holdfast.proto.errors import NotFound
from holdfast.server.upgrade.node import review_node
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL


def test_review_of_vault_hcl_creates_no_file(tmp_path: Path) -> None:
    file = tmp_path / "vault.hcl"
    file.write_text(f"""
        api_addr = "http://127.0.0.1:1"
        cluster_addr = "https://127.0.0.1:2"
        storage "raft" {{ path = "{tmp_path}/data" node_id = "n1" }}
        listener "tcp" {{
          address = "127.0.0.1:1"
          tls_disable = true
        }}
    """)
    devices = {"file/": {"type": "file", "options": {"file_path": f"{tmp_path}/audit.log", "hmac_accessor": "true"}}}
    devices["vault/"] = {"type": "file", "options": {"path": f"{tmp_path}/b.log", "elide_list_responses": "true"}}
    assert review_node(file, devices) == {
        "errors": [],
        "missing_libraries": [],
        "node_id": "n1",
        "cluster_address": "127.0.0.1:2",
        "audit": {"file/": "", "vault/": ""},
        "cloud_identity_namespaces": (),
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
    assert [isinstance(finding, Outage) for finding in find_unfit_voters(survey)] == outages


def test_client_knows_the_feature_levels() -> None:
    assert (feature_levels.FLOOR_LEVEL, feature_levels.NEWEST_LEVEL) == (FLOOR_LEVEL, NEWEST_LEVEL)


def survey_of(level: int, members: dict[str, int], secondaries: dict[str, int]) -> Survey:
    """Return the survey of a cluster that serves only its feature level."""
    client = mock.MagicMock()
    client.logical.read.side_effect = client.logical.list.side_effect = NotFound("no such path")
    survey = Survey(client, lambda arguments, _: {"findings": []} if arguments == ["objects"] else {}, None)
    survey.feature_level = {"level": level} | {
        field: [{"name": name, "supported_level": supported} for name, supported in levels.items()]
        for field, levels in (("members", members), ("secondaries", secondaries))
    }
    return survey


@pytest.mark.parametrize(
    ("level", "members", "secondaries", "expected"),
    [
        (8, {"a": 8, "b": 9, "down": 0}, {"west": 8, "down": 0}, []),
        (7, {"a": 8}, {}, ["the cluster is at feature level 7"]),
        (7, {"a": 8, "b": 7}, {"west": 7}, ["node b runs 0.8.0", "secondary west runs 0.8.0", "the cluster is at"]),
    ],
)
def test_old_members_and_a_level_below_the_floor_fail_the_check(
    level: int, members: dict[str, int], secondaries: dict[str, int], expected: list[str]
) -> None:
    outages = list(find_outdated(survey_of(level, members, secondaries)))
    assert all(outage.text.startswith(start) for outage, start in zip(outages, expected, strict=True))


def test_release_without_feature_levels_fails_the_check() -> None:
    survey = survey_of(1, {}, {})
    del survey.feature_level
    assert check_upgrade(survey).verdict == "fail"


@pytest.mark.parametrize(
    ("level", "members", "is_pending"),
    [(8, {"a": 9, "b": 8}, True), (8, {"a": 9, "down": 0}, True), (8, {"a": 9}, False), (9, {"down": 0}, False)],
)
def test_changes_are_checked_while_a_member_may_run_the_previous_release(
    level: int, members: dict[str, int], is_pending: bool
) -> None:
    areas = {result.area for result in check_upgrade(survey_of(level, members, {})).results}
    assert {check.area in areas for check in CHANGES} == {is_pending}
