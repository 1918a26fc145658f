"""Secrets written and read by Vault's paths, AWS's operations and Azure's, all against one model of plain dicts."""

import asyncio
import base64
import json
from typing import Any

import msgspec
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.node.core_node import CoreNode
from support.pytest_plugins.examples import examples

from holdfast.gateways.aws import secrets as aws_secrets
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.azure import secrets as azure_secrets
from holdfast.gateways.azure.config import AzureConfig, VaultHost
from holdfast.gateways.azure.requests import AzureRequest
from holdfast.gateways.azure.vault import Vault
from holdfast.gateways.common.call import Call
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound

NAMES = st.sampled_from(["a", "a", "b"])
WORDS = st.text('aä{}" \n', min_size=1, max_size=6)
OBJECTS = st.dictionaries(st.sampled_from(["user", "value", "value_base64"]), st.text("aQ=ä"), max_size=2)
TEXTS = WORDS | OBJECTS.map(json.dumps)
TAGS = st.dictionaries(st.text("ab", min_size=1, max_size=2), st.text("xy", max_size=2), max_size=2)


def as_object(value: Any) -> Any:
    """Return an object, a text or bytes as Vault's clients see it."""
    if isinstance(value, bytes):
        return {"value_base64": base64.b64encode(value).decode()}
    if isinstance(value, dict):
        return value
    try:
        found = json.loads(value)
    except ValueError:
        found = None
    return found if isinstance(found, dict) else {"value": value}


def as_text(value: Any) -> Any:
    """Return a value as AWS and Azure clients see it."""
    if not isinstance(value, dict):
        return value
    if value.keys() == {"value"}:
        return value["value"]
    if value.keys() == {"value_base64"}:
        try:
            return base64.b64decode(value["value_base64"], validate=True)
        except ValueError:
            return value["value_base64"]
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


class Model:
    """A secret's values in order, and its metadata. labels: indexes into `values`."""

    def __init__(self) -> None:
        self.values: list[Any] = []
        self.labels: dict[str, int] = {}
        self.disabled: set[int] = set()
        self.tags: dict[int, dict[str, str]] = {}
        self.deleted = False

    def add(self, value: Any, label: str = "AWSCURRENT") -> None:
        self.tags[len(self.values)] = self.tags.get(self.labels.get("AWSCURRENT", 0), {})
        self.values.append(value)
        self.put(label, len(self.values) - 1)
        if "AWSCURRENT" not in self.labels:
            self.put("AWSCURRENT", len(self.values) - 1)

    def put(self, label: str, at: int) -> None:
        before = self.labels.get("AWSCURRENT")
        if label == "AWSCURRENT" and before not in (None, at):
            assert before is not None
            self.labels["AWSPREVIOUS"] = before
        self.labels[label] = at

    @property
    def current(self) -> int:
        return self.labels["AWSCURRENT"]


class ViewsMachine(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.secrets: dict[str, Model] = {}

    @initialize()
    def begin(self) -> None:
        self.node = self.loop.run_until_complete(CoreNode().bootstrap())
        self.call = Call(id="test", token=self.node.token)
        self.loop.run_until_complete(self.node.ask("update", "secret/config", {"max_versions": 100}))

    def teardown(self) -> None:
        self.loop.close()

    def vault(self, operation: str, path: str, data: Any = None) -> Any:
        return self.loop.run_until_complete(self.node.ask(operation, f"secret/{path}", data))

    def aws(self, operation: Any, **members: Any) -> Any:
        body = msgspec.json.encode(members)
        account = Account(self.node.core.handle, self.call, AwsConfig(), body, self.node.runtime.now())
        return self.loop.run_until_complete(operation(account))

    def azure(self, method: str, *path: str, **members: Any) -> Any:
        place = VaultHost("https://vault.test", "https://test")
        query = {"api-version": "7.6"}
        body = msgspec.json.encode(members)
        asked = AzureRequest(method=method, path=path, query=query, vault_host=place, token="", body=body)
        serve = azure_secrets.serve_deleted if path[0] == "deletedsecrets" else azure_secrets.serve
        answer = self.loop.run_until_complete(serve(Vault(self.node.core.handle, self.call, asked, AzureConfig())))
        return answer.body

    def writes(self, name: str, write: Any) -> Model | None:
        """Run a write. Return None if it is rejected because the secret is deleted."""
        model = self.secrets.get(name)
        if model is not None and model.deleted:
            refused(write, FailedPrecondition)
            return None
        write()
        return self.secrets.setdefault(name, Model())

    @rule(name=NAMES, value=OBJECTS)
    def vault_writes(self, name: str, value: dict[str, str]) -> None:
        if model := self.writes(name, lambda: self.vault("update", f"data/{name}", {"data": value})):
            model.add(value)

    @rule(name=NAMES, value=TEXTS | st.binary(min_size=1, max_size=3), label=st.sampled_from(["AWSCURRENT", "NEXT"]))
    def aws_writes(self, name: str, value: Any, label: str) -> None:
        member = "SecretBinary" if isinstance(value, bytes) else "SecretString"
        if name in self.secrets:
            given = {"SecretId": name, member: value, "VersionStages": [label]}
            if model := self.writes(name, lambda: self.aws(aws_secrets.put_value, **given)):
                model.add(value, label)
        else:
            self.aws(aws_secrets.create, Name=name, **{member: value})
            self.secrets.setdefault(name, Model()).add(value)

    @rule(name=NAMES, value=TEXTS, tags=TAGS)
    def azure_writes(self, name: str, value: str, tags: dict[str, str]) -> None:
        if model := self.writes(name, lambda: self.azure("PUT", "secrets", name, value=value, tags=tags)):
            model.add(value)
            model.tags[model.current] = tags

    @rule(name=NAMES, place=st.integers(0, 5))
    def aws_moves_the_current_stage(self, name: str, place: int) -> None:
        model = self.secrets.get(name)
        if model is None or model.deleted or place >= len(model.values) or place == model.current:
            return
        ids = [one["version_id"] for one in self.vault("read", f"metadata/{name}", {"details": True})["versions"]]
        move = {"MoveToVersionId": ids[place], "RemoveFromVersionId": ids[model.current]}
        self.aws(aws_secrets.move_stage, SecretId=name, VersionStage="AWSCURRENT", **move)
        # The secret's tags follow its current version.
        model.tags[place] = model.tags[model.current]
        model.put("AWSCURRENT", place)

    @rule(name=NAMES, enabled=st.booleans())
    def azure_switches_the_current_version(self, name: str, enabled: bool) -> None:
        model = self.secrets.get(name)
        if model is None or model.deleted:
            return
        self.azure("PATCH", "secrets", name, attributes={"enabled": enabled})
        (model.disabled.discard if enabled else model.disabled.add)(model.current)

    @rule(name=NAMES, by=st.sampled_from(["aws", "azure"]))
    def one_deletes_and_any_recovers(self, name: str, by: str) -> None:
        model = self.secrets.get(name)
        if model is None:
            return
        if model.deleted and by == "aws":
            self.aws(aws_secrets.restore, SecretId=name)
        elif model.deleted:
            self.azure("POST", "deletedsecrets", name, "recover")
        elif by == "aws":
            self.aws(aws_secrets.delete, SecretId=name)
        else:
            self.azure("DELETE", "secrets", name)
        model.deleted = not model.deleted

    @invariant()
    def every_protocol_matches_model(self) -> None:
        for name, model in self.secrets.items():
            if model.deleted:
                assert self.vault("read", f"data/{name}")["data"] is None
                refused(lambda name=name: self.aws(aws_secrets.get_value, SecretId=name), FailedPrecondition)
                refused(lambda name=name: self.azure("GET", "secrets", name), FailedPrecondition, NotFound)
                continue
            for label, place in model.labels.items():
                self.reads(name, model, label, place)

    def reads(self, name: str, model: Model, label: str, place: int) -> None:
        value, current = model.values[place], place == model.current
        vault = {} if current else {"version": place + 1}
        if place in model.disabled:
            refused(lambda: self.vault("read", f"data/{name}", vault), FailedPrecondition)
            refused(lambda: self.aws(aws_secrets.get_value, SecretId=name, VersionStage=label), FailedPrecondition)
            return
        assert self.vault("read", f"data/{name}", vault)["data"] == as_object(value)
        aws = self.aws(aws_secrets.get_value, SecretId=name, VersionStage=label)
        text = as_text(value)
        if isinstance(text, bytes):
            text = base64.b64encode(text).decode()
            assert aws["SecretBinary"] == text
        else:
            assert aws["SecretString"] == text
        if current:
            azure = self.azure("GET", "secrets", name)
            assert (azure["value"], azure["tags"]) == (text, model.tags[place])


def refused(call: Any, *errors: type[HoldfastError]) -> None:
    try:
        call()
    except errors:
        return
    raise AssertionError("it was not refused")


ViewsMachine.TestCase.settings = settings(
    max_examples=examples(8), stateful_step_count=20, deadline=None, suppress_health_check=list(HealthCheck)
)
TestKvProtocolsAreConsistent = ViewsMachine.TestCase
