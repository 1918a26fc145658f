"""Every parameter in a real Vault's OpenAPI document is implemented, rejected or classified as harmless."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import requests
from support.processes.http_node import Node
from support.vault.openapi import CAPTURE, Operation, both_documents

from holdfast.core.mounts.misspelled_parameters import check_names
from holdfast.core.mounts.vault_parameters import CLASSIFICATION, Harmless, Rejected, classify
from holdfast.core.plugin import Text
from holdfast.proto.errors import InvalidArgument

pytestmark = pytest.mark.requires("vault")


@dataclass(frozen=True)
class Undeclared:
    """A parameter that Vault has and Holdfast's operation does not declare. path: Vault's, with its captures."""

    verb: str
    path: str
    mount: str
    pattern: str
    name: str
    default: Any


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Node(tmp_path_factory.mktemp("parameters") / "node", vault_mode=False) as started:
        yield started


@pytest.fixture
def session(node: Node) -> Iterator[requests.Session]:
    with requests.Session() as opened:
        opened.trust_env, opened.headers["X-Vault-Token"] = False, node.token
        yield opened


@pytest.fixture(scope="module")
def pairs(node: Node) -> list[tuple[Operation, Operation]]:
    """Each of Vault's operations, and the one that serves it in Holdfast unless that accepts any parameter."""
    ours, theirs = both_documents(node)
    found = []
    for operation in theirs:
        candidates = [own for own in ours if own.path[:3] == operation.path[:3] and own.serves(operation)]
        own = min(candidates, key=lambda own: (own.greedy, own.path.count("{")), default=None)
        if own is not None and not own.free_form:
            found.append((operation, own))
    return found


@pytest.fixture(scope="module")
def undeclared(pairs: list[tuple[Operation, Operation]]) -> list[Undeclared]:
    found, compared = [], 0
    for operation, own in pairs:
        compared += len(operation.parameters)
        verb = "list" if own.lists_only else own.verb
        found += [
            Undeclared(verb, operation.path, *own.endpoint, name, schema.get("default"))
            for name, schema in operation.parameters.items()
            if name not in own.parameters
        ]
    assert compared > 2000, "the documents were not matched up"
    return found


def test_every_parameter_is_classified(undeclared: list[Undeclared]) -> None:
    missing = [
        f"{item.name} at {item.path}" for item in undeclared if classify(item.mount, item.pattern, item.name) is None
    ]
    assert not missing, "declare these parameters, or add them to core/mounts/vault_parameters.py"


def test_nothing_that_vault_accepts_is_taken_for_a_misspelling(pairs: list[tuple[Operation, Operation]]) -> None:
    """Vault accepts a path's captures, and the parameters of all its methods, in each request to that path."""
    accepted: dict[str, set[str]] = {}
    for operation, _ in pairs:
        captures = (capture.strip("{}") for capture in CAPTURE.findall(operation.path))
        accepted.setdefault(operation.path, {"list", "help"}).update(operation.parameters, captures)
    rejected = []
    for operation, own in pairs:
        declared = dict.fromkeys(own.parameters, Text("A parameter."))
        try:
            check_names(dict.fromkeys(accepted[operation.path], "value"), declared, *own.endpoint)
        except InvalidArgument as error:
            rejected.append(f"{operation.verb} {operation.path}: {error.message}")
    assert not rejected, "classify these parameters in core/mounts/vault_parameters.py"


def test_no_entry_is_stale(undeclared: list[Undeclared]) -> None:
    used = {(item.mount, item.name, classify(item.mount, item.pattern, item.name)) for item in undeclared}
    stale = [
        f"{name} of {mount}"
        for mount, entries in CLASSIFICATION.items()
        for entry in entries
        for name in entry.names.split()
        if (mount, name, entry) not in used
    ]
    assert not stale, "remove these parameters from core/mounts/vault_parameters.py"


def test_a_node_rejects_exactly_the_rejected_parameters_and_never_a_default(
    node: Node, session: requests.Session, undeclared: list[Undeclared]
) -> None:
    def is_rejected(item: Undeclared, value: Any) -> bool:
        url = f"https://127.0.0.1:{node.port}/v1/{CAPTURE.sub('x', item.path)}"
        data = {"params" if item.verb in ("get", "list") else "json": {item.name: value}}
        response = session.request(item.verb.upper(), url, verify=node.ca, timeout=60, **data)
        return response.status_code == 400 and f"does not support {item.name} " in response.text

    wrong = []
    for item in undeclared:
        entry = classify(item.mount, item.pattern, item.name)
        if isinstance(entry, Harmless) and is_rejected(item, "x"):
            wrong.append(f"{item.name} at {item.path} is rejected")
        if isinstance(entry, Rejected) and not is_rejected(item, "x"):  # "x" is also a segment of the path
            wrong.append(f"{item.name} at {item.path} is ignored")
        if isinstance(entry, Rejected) and item.default is not None and is_rejected(item, item.default):
            wrong.append(f"the default of {item.name} at {item.path} is rejected")
    assert not wrong


def test_a_recovery_request_is_not_mistaken_for_a_write(node: Node) -> None:
    node.write("cubbyhole/a", b="c")
    assert node.http("POST", "/v1/cubbyhole/a?recover_snapshot_id=1", {"b": "d"})[0] == 400
    assert node.read("cubbyhole/a") == {"b": "c"}
