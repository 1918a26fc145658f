"""Held requests in the command and in the Python clients, and `holdfast request`, against real nodes."""

import json
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.processes.command import CommandResult, Holdfast
from support.processes.running import Running, eventually

from holdfast.client import ApprovalRequired, AsyncClient, CachedKv

HELD = 6


class Team:
    """Ada needs Bob's approval for everything in one mount and for revoking tokens. Bob may read the mount."""

    def __init__(self, running: Running) -> None:
        self.name = name = f"m{uuid.uuid4().hex[:8]}"
        self.root = root = Holdfast(running)
        root(f"secrets enable -path={name} -version=2 kv")
        root(f"kv put {name}/app/db KEY=old OTHER=1")
        root(f"auth enable -path={name} userpass")
        group = f'control_group = {{ factor "f" {{ identity {{ group_names = ["{name}"] approvals = 1 }} }} }}'
        held = f'{{ capabilities = ["create", "read", "update", "patch", "delete"] {group} }}'
        policies = {
            "ada": f'path "{name}/*" {held}\npath "auth/token/revoke" {held}\n'
            f'path "{name}/metadata/app/" {{ capabilities = ["list"] }}',
            "bob": f'path "{name}/*" {{ capabilities = ["read"] }}\n'
            'path "sys/control-group/*" { capabilities = ["update", "list"] }',
        }
        logins = {}
        with running.client() as client:
            for user, policy in policies.items():
                client.logical.write(f"sys/policies/acl/{name}-{user}", {"policy": policy})
                client.logical.write(f"auth/{name}/users/{user}", {"password": "x", "policies": f"{name}-{user}"})
                logins[user] = client.logical.write(f"auth/{name}/login/{user}", {"password": "x"}).auth or {}
        root(f"write identity/group name={name} member_entity_ids={logins['bob']['entity_id']}")
        self.running = running
        self.adas_token, self.bobs_token = (one["client_token"] for one in logins.values())
        self.ada, self.bob = (Holdfast(running, HOLDFAST_TOKEN=one["client_token"]) for one in logins.values())

    def list_ids(self) -> list[str]:
        return [one["id"] for one in self.bob.json("request list")["data"]]


@pytest.fixture(scope="module")
def shared_team(running: Running) -> Team:
    return Team(running)


@pytest.fixture
def team(shared_team: Team) -> Team:
    for request_id in shared_team.list_ids():
        shared_team.ada(f"request withdraw {request_id}")
    return shared_team


@pytest.mark.parametrize(
    "line",
    [
        "kv put M/app/db KEY=new",
        "kv patch M/app/db KEY=new",
        "kv delete M/app/db",
        "kv destroy -versions=1 M/app/db",
        "kv get -export=env M/app/db",
        "kv get -wrap-ttl=1m M/app/db",
        "kv export M/app -",
        "read M/data/app/db",
        "read -format=raw M/data/app/db",
        "token revoke hfs.unknown",
        f"run -secret=M/app/db -- {sys.executable} -V",
    ],
)
def test_held_command_files_one_request_and_exits_with_its_own_code(team: Team, line: str) -> None:
    ended = team.ada.run(line.replace("M/", f"{team.name}/"))
    [request_id] = team.list_ids()
    assert ended.code == HELD, ended
    assert f"request {request_id} waits for approval by 1 member of {team.name}" in ended.err
    assert "old" not in ended.out


def test_change_is_reviewed_approved_and_completed_once(team: Team) -> None:
    path = f"{team.name}/reviewed"
    team.root(f"kv put {path} KEY=before GONE=1")
    ended = team.ada.run(f"kv put -format=json -reason=rotation {path} KEY=after")
    request_id = json.loads(ended.err)["error"]["details"]["id"]
    assert request_id in team.ada("request list")
    team.ada(f"request complete {request_id}", code=HELD)

    shown = " ".join(team.bob(f"request show {request_id}").split())
    assert all(part in shown for part in ("Requester ada", "Reason rotation", "GONE removed", "KEY changed")), shown
    assert "after" not in shown
    assert "KEY changed before after" in " ".join(team.bob(f"request show -values {request_id}").split())
    assert "may not read" in team.ada(f"request show -values {request_id}")

    team.bob(f"request approve {request_id}")
    assert team.ada(f"request complete -field=version {request_id}") == "2"
    team.ada(f"request complete {request_id}", code=2)
    assert team.root(f"kv get -field=KEY {path}") == "after"


def run_while_bob_decides(team: Team, line: str, route: str = "authorize", **parameters: str) -> CommandResult:
    def decide() -> None:
        with team.running.client(token=team.bobs_token) as bob:
            [accessor] = eventually(lambda: bob.logical.list("sys/control-group/pending").data["keys"], "a request", 15)
            bob.logical.write(f"sys/control-group/{route}", {"accessor": accessor, **parameters})

    with ThreadPoolExecutor(1) as pool:
        decision = pool.submit(decide)
        ended = team.ada.run(f"{line} -wait-for-approval")
        decision.result()
    return ended


@pytest.mark.parametrize("command", ["kv get -export=env", "kv get -format=json", "kv metadata get"])
def test_waiting_command_prints_its_usual_output(team: Team, command: str) -> None:
    line = f"{command} {team.name}/app/db"
    ended = run_while_bob_decides(team, line)
    assert (ended.code, ended.out.strip()) == (0, team.root(line))
    assert "holdfast request approve" in ended.err


def test_waiting_write_runs_if_approved_and_says_who_denied_it(team: Team) -> None:
    line = f"kv put -field=version {team.name}/awaited KEY=1"
    denied = run_while_bob_decides(team, line, "deny", reason="not today")
    assert denied.code == 2
    assert "denied the request: not today" in denied.err
    team.ada(f"request withdraw {team.list_ids()[0]}")
    assert run_while_bob_decides(team, line).out == "1"


def test_cache_repeats_a_held_read_without_a_second_request(team: Team) -> None:
    with team.running.client(token=team.adas_token) as ada, CachedKv(ada) as cache:
        for _ in range(2):
            with pytest.raises(ApprovalRequired) as held:
                cache.get("app/db", mount=team.name)
        assert team.list_ids() == [held.value.id]
        team.bob(f"request approve {held.value.id}")
        assert cache.get("app/db", mount=team.name).data == {"KEY": "old", "OTHER": "1"}
    assert team.list_ids() == []


async def test_async_client_explains_and_completes_a_write(team: Team) -> None:
    config = team.running.config
    async with AsyncClient(config(token=team.adas_token)) as ada, AsyncClient(config(token=team.bobs_token)) as bob:
        with pytest.raises(ApprovalRequired) as held:
            await ada.kv.put("async", {"KEY": "1"}, mount=team.name)
        request_id = held.value.id
        await ada.approvals.explain(request_id, "release")
        assert (await bob.approvals.list())[request_id]["reason"] == "release"
        assert await bob.approvals.approve(request_id)
        assert ((await ada.approvals.complete(request_id, wait_s=60)).data or {})["version"] == 1


def test_submitted_key_adds_no_line_to_a_review(team: Team) -> None:
    with team.running.client(token=team.adas_token) as ada, pytest.raises(ApprovalRequired) as held:
        ada.kv.put("lines", {"KEY\nApproved by    cy": "1\nOTHER    removed"}, mount=team.name)
    lines = team.bob(f"request show -values {held.value.id}").splitlines()
    assert not any(line.startswith(("Approved by", "OTHER")) for line in lines), lines


def test_held_read_succeeds_once_it_needs_no_approval(team: Team) -> None:
    with team.running.client(token=team.adas_token) as ada, team.running.client() as root:
        root.kv.put("freed", {"KEY": "1"}, mount=team.name)
        with pytest.raises(ApprovalRequired):
            ada.kv.get("freed", mount=team.name)
        path = f"sys/policies/acl/{team.name}-ada"
        policy = (root.logical.read(path).data or {})["policy"]
        root.logical.write(path, {"policy": f'{policy}\npath "{team.name}/data/freed" {{ capabilities = ["read"] }}'})
        assert ada.kv.get("freed", mount=team.name).data == {"KEY": "1"}
