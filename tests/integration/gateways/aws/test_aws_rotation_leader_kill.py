"""The leader is killed in each step of a rotation.

The secret keeps working, the rotation completes, and the database has no orphaned user or unknown password.
"""

import itertools
import json
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import psycopg
import pytest
from support.clients.aws_clients import AwsAccount, RotationFunction
from support.network.response_dropping_relay import ResponseDroppingRelay
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import DEADLINE_S, Running, eventually, running_cluster
from support.servers.postgres import ADMIN, PASSWORD, Postgres, postgres

from holdfast.client.local.node import LocalNode

pytestmark = pytest.mark.slow

STEPS = ("createSecret", "setSecret", "testSecret", "finishSecret")
ARN = "arn:aws:lambda:eu-central-1:000000000000:function:"


@dataclass
class Stage:
    """A cluster that rotates the passwords of a database which it reaches through a relay."""

    running: Running
    database: Postgres
    relay: ResponseDroppingRelay
    account: AwsAccount
    leader: LocalNode = field(init=False)

    def aws(self) -> Any:
        """Return a boto3 client for a node that is not killed."""
        self.leader = eventually(self.running.cluster.leader, "a leader")
        self.account.endpoint = f"https://{self.followers()[0].api_address}"
        return self.account.client(attempts=10)

    def followers(self) -> list[LocalNode]:
        return [node for node in self.running.cluster.nodes if node is not self.leader]

    def hash_of(self, user: str) -> object:
        """Return a user's password hash, or None if the user does not exist."""
        found = self.database.sql(f"SELECT rolpassword FROM pg_authid WHERE rolname = '{user}'")
        return found[0][0] if found else None

    def logs_in(self, value: dict[str, Any]) -> bool:
        try:
            return bool(self.database.sql("SELECT 1", user=value["username"], password=value["password"]))
        except psycopg.OperationalError:
            return False


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    with (
        postgres() as database,
        running_cluster(prepare=lambda cluster: extend_election_timeouts(cluster.nodes)) as running,
    ):
        relay = ResponseDroppingRelay(database.port)
        url = f"postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{relay.port}/postgres?sslmode=disable"
        with running.client() as client:
            client.kv.put("admin", {"username": ADMIN, "password": PASSWORD})
            for name, admin in (("single", ""), ("alternating", "admin")):
                rotator = {"type": "postgresql", "connection_url": url, "admin": admin}
                client.logical.write(f"secret/rotators/{name}", rotator)
        try:
            yield Stage(running, database, relay, AwsAccount(running))
        finally:
            relay.close()


def killed_at(stage: Stage, step: str, user: str, begin: Callable[[], Any]) -> Any:
    """Begin a rotation, and kill the leader in one of its steps. user: whose password is changed."""
    before, relay, reached = stage.hash_of(user), stage.relay, threading.Event()
    sessions = 0

    def set_and_not_answered() -> bool:
        return stage.hash_of(user) != before

    def tried_and_not_answered() -> bool:
        nonlocal sessions
        if stage.hash_of(user) == before:
            return False
        sessions = sessions or relay.sessions
        return relay.sessions > sessions  # the session that set the password lasts until then

    def tried_and_not_recorded() -> bool:
        if not reached.is_set() and tried_and_not_answered():
            for node in stage.followers():  # so that the leader commits nothing any more
                node.signal(signal.SIGSTOP)
            reached.set()
        return False

    relay.silenced = {
        "createSecret": lambda: False,
        "setSecret": set_and_not_answered,
        "testSecret": tried_and_not_answered,
        "finishSecret": tried_and_not_recorded,
    }[step]
    try:
        begun = begin()
        if step != "createSecret":
            happened = reached if step == "finishSecret" else relay.silent
            assert happened.wait(DEADLINE_S), f"the rotation comes to {step}"
        stage.leader.kill()
    finally:
        relay.silenced = lambda: False
        relay.silent.clear()
        for node in stage.followers():
            node.signal(signal.SIGCONT)
    return begun


# CI interrupts the step that changes the password, after which the database and the secret disagree.
at_each_step = pytest.mark.parametrize(
    "step", [pytest.param(step, marks=() if step == "setSecret" else pytest.mark.exhaustive) for step in STEPS]
)


@at_each_step
@pytest.mark.parametrize("how", ["single", "alternating"])
def test_database_password_rotation_completes_despite_node_kills(stage: Stage, how: str, step: str) -> None:
    user, path = f"{how}_{step.lower()}", f"{how}/{step}"
    users = {user, f"{user}_clone"} if how == "alternating" else {user}
    stage.database.sql(f"CREATE ROLE {user} LOGIN PASSWORD 'first'")
    aws, rules = stage.aws(), {"AutomaticallyAfterDays": 30}
    aws.create_secret(Name=path, SecretString=json.dumps({"username": user, "password": "first"}))
    begun = killed_at(
        stage,
        step,
        max(users, key=len),
        lambda: aws.rotate_secret(SecretId=path, RotationLambdaARN=ARN + how, RotationRules=rules),
    )
    with stage.running.client(*(node.api_address for node in stage.followers())) as client:

        def ended() -> bool:
            if how == "alternating":
                assert stage.logs_in(client.kv.get(path).data), "AWSCURRENT always works"
            return bool(client.logical.read(f"secret/rotation/{path}").data["last_rotated"])

        eventually(ended, "the rotation ends by itself")
    current = aws.get_secret_value(SecretId=path)
    assert current["VersionId"] == begun["VersionId"]
    assert stage.logs_in(json.loads(current["SecretString"]))
    previous = json.loads(aws.get_secret_value(SecretId=path, VersionStage="AWSPREVIOUS")["SecretString"])
    assert stage.logs_in(previous) is (how == "alternating")
    labels = aws.describe_secret(SecretId=path)["VersionIdsToStages"]
    assert sorted(labels.values()) == [["AWSCURRENT"], ["AWSPREVIOUS"]]
    there = stage.database.sql(f"SELECT rolname FROM pg_roles WHERE rolname LIKE '{user}%'")
    assert {name for (name,) in there} == users
    stage.running.restart([stage.leader])


class Interrupted(RotationFunction):
    """Kills the leader before responding to one step."""

    def __init__(self, stage: Stage, step: str) -> None:
        super().__init__(stage.aws())
        self.stage, self.last = stage, step

    def handle_event(self, event: dict[str, str]) -> None:
        super().handle_event(event)
        if event["Step"] == self.last and self.stage.leader.running:
            self.stage.leader.kill()


@at_each_step
def test_rotation_function_is_retried_until_all_steps_complete(stage: Stage, step: str) -> None:
    function, path = Interrupted(stage, step), f"function/{step}"
    with function, ThreadPoolExecutor(1) as thread, stage.running.client() as client:
        thread.submit(function.serve_forever)
        try:
            client.logical.write("secret/rotators/function", {"type": "http", "url": function.url})
            function.aws.create_secret(Name=path, SecretString="old")
            begun = function.aws.rotate_secret(SecretId=path, RotationLambdaARN=f"{ARN}function")
            read = f"secret/rotation/{path}"
            eventually(lambda: client.logical.read(read).data["last_rotated"], "the rotation ends by itself")
        finally:
            function.shutdown()
    assert not stage.leader.running
    assert [one for one, _ in itertools.groupby(function.steps)] == list(STEPS)
    assert function.steps.count(step) > 1
    current = function.aws.get_secret_value(SecretId=path)
    assert (current["SecretString"], current["VersionId"]) == ("new", begun["VersionId"])
    stage.running.restart([stage.leader])
