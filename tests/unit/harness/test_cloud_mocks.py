"""The cloud mocks reject what the API models forbid, and their tests can reach nothing but loopback."""

import socket
from pathlib import Path
from typing import Any

import pytest
from support.fakes.aws_cloud import model
from support.fakes.google_cloud import discovery

_ACCOUNTS = "/iam/v1/projects/shop/serviceAccounts"


@pytest.mark.loopback_only
def test_marked_test_has_no_network_but_loopback() -> None:
    """The main routing table omits loopback."""
    socket.create_server(("127.0.0.1", 0)).close()
    assert Path("/proc/self/net/route").read_text().splitlines()[1:] == []


@pytest.mark.parametrize(
    ("parameters", "problem"),
    [
        ({}, "UserName is missing"),
        ({"UserName": "a" * 65}, "out of range"),
        ({"UserName": "two words"}, "invalid value"),
        ({"UserName": "a", "Tags.member.1.Key": "team"}, "Value is missing"),
        ({"UserName": "a", "Group": "b"}, "unknown parameters"),
    ],
)
def test_aws_model_rejects_invalid_request(parameters: dict[str, str], problem: str) -> None:
    with pytest.raises(model.InvalidRequest, match=problem):
        model.parse_call({"Action": "CreateUser", "Version": "2010-05-08", **parameters})


@pytest.mark.parametrize(
    ("verb", "path", "query", "body", "problem"),
    [
        ("GET", f"{_ACCOUNTS}/a:getIamPolicy", {}, None, "no such method"),
        ("GET", f"{_ACCOUNTS}/a/keys", {"keyTypes": ["MINE"]}, None, "invalid value"),
        ("GET", f"{_ACCOUNTS}/a/keys", {"pageToken": ["1"]}, None, "unknown parameter"),
        ("POST", _ACCOUNTS, {}, {"accountId": 1}, "invalid value"),
        ("POST", _ACCOUNTS, {}, {"serviceAccount": {"title": "a"}}, "unknown field"),
    ],
)
def test_discovery_document_rejects_invalid_request(verb: str, path: str, query: Any, body: Any, problem: str) -> None:
    with pytest.raises(discovery.InvalidRequest, match=problem):
        discovery.parse_call(verb, path, query, body)
