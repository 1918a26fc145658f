"""A mock of the part of GitHub's API that logins use."""

import json
import zlib
from typing import Any
from urllib.parse import parse_qs

from support.fakes.stub_http_server import ReceivedRequest

ACME, OTHER = {"login": "Acme", "id": 7}, {"login": "other", "id": 8}


class GitHub:
    """people: login, organisations and teams by token."""

    url: str
    error: tuple[int, bytes] | None = None

    def __init__(self) -> None:
        dev, ops = {"name": "Dev Team", "slug": "dev-team"}, {"name": "ops", "slug": "ops"}
        self.people: dict[str, tuple[str, list[Any], list[Any]]] = {
            "ghp_ada": ("Ada", [ACME], [{**dev, "organization": ACME}, {**ops, "organization": OTHER}]),
            "ghp_eve": ("eve", [OTHER], [{**ops, "organization": OTHER}]),
        }

    def answer(self, asked: ReceivedRequest) -> tuple[int, bytes]:
        if self.error:
            return self.error
        path, _, query = asked.path.partition("?")
        if path.startswith("/orgs/"):
            found = [one for one in (ACME, OTHER) if one["login"] == path.removeprefix("/orgs/")]
            return (200, json.dumps(found[0]).encode()) if found else (404, b"{}")
        person = self.people.get(asked.headers.get("Authorization", "").removeprefix("Bearer "))
        if person is None:
            return 401, b"{}"
        login, organizations, teams = person
        said = {
            "/user": {"login": login, "id": zlib.crc32(asked.headers["Authorization"].encode())},
            "/user/orgs": organizations,
            "/user/teams": teams,
        }[path]
        if isinstance(said, list):
            page = int(parse_qs(query).get("page", ["1"])[0])
            said = said[(page - 1) * 100 : page * 100]
        return 200, json.dumps(said).encode()
