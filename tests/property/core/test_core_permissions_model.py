"""Authorization against a reference model written from the documentation.

Every response must match, after any sequence of mount, policy, token and namespace changes.

By default, a few deterministic examples run. LIVES=2000 runs that many random ones (`make permissions`).
HOLDFAST_FIRST_FAILURE=1 stops at the first failure and skips shrinking, which takes minutes.
"""

import asyncio
import itertools
import json
import os
from collections.abc import Iterator
from typing import Any

import hypothesis.strategies as st
import pytest
from hypothesis import HealthCheck, Phase, event, note, settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test
from structlog.testing import capture_logs
from support.models.naive_permissions import Rules, Token
from support.models.naive_system import ANY, Model
from support.node.core_node import CoreNode
from support.pytest_plugins.examples import examples
from support.sample_plugins.other_engines import DoorMethod, NotesEngine

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.proto.errors import FailedPrecondition, HoldfastError
from holdfast.storage.transaction import Transaction

LIVES = int(os.environ.get("LIVES", "0")) or examples(60)

OWN = "own"
"""A placeholder for the token's own namespace."""

SPACES = st.sampled_from([OWN, OWN, OWN, OWN, "", "a/", "a/b/", "c/"])
WITHIN = st.sampled_from(["", "", "", "a/", "b/"])
MOUNT_PATHS = ["kv", "kv", "n", "m", "m/x", "a"]
MOUNTS = st.sampled_from(MOUNT_PATHS)
METHODS = st.sampled_from(["door", "gate"])
KEYS = st.sampled_from(["x", "x", "y", "x/y", "x/x", "{entity}/x", "", "x//y", ".."])
POLICIES = st.sampled_from(["p0", "p1", "p2"])
ADMINS = st.sampled_from([0, 0, 1, 2, 3])
"""Initially these tokens have full access, except for the last one."""

NAMES = st.sampled_from(["p0", "p0", "p1", "p1", "p2", "p2", "P0", "default"])
OPERATIONS = st.sampled_from(["create", "read", "read", "update", "update", "patch", "delete", "list", "list"])
ALL = 30
ONE = st.integers(0, ALL + 5)
"""A token: see Permissions.token."""

WHO = st.lists(ONE, min_size=1, max_size=4)
"""Tokens that send the same request in turn."""

PATTERNS = [
    "*", "kv/*", "kv/*", "kv/x", "kv/x*", "kv/+/y", "kv/+/*", "kv/", "kv/x/", "+/x", "+/+", "n/+", "m/*", "m/x/*",
    "kv/{{identity.entity.id}}/*", "a/*", "a/kv/*", "a/b/kv/x", "+/kv/x", "a/+/x", "a/sys/*", "a/auth/token/create",
    "sys/*", "sys/mounts", "sys/mounts/*", "sys/mounts/+", "sys/auth/*", "sys/remount", "sys/policies/acl/*",
    "sys/policies/acl/p1", "sys/namespaces/*", "sys/namespaces/+", "sys/internal/ui/mounts", "identity/entity/id/+",
    "auth/token/*", "auth/token/create", "auth/token/create-orphan", "auth/token/+", "cubbyhole/*", "cubbyhole/x",
]  # fmt: skip
WILDCARD_VALUES = ["x", "kv", "p0", "x/y"]
NEEDED: dict[str, dict[str, Any]] = {
    "sys/mounts/": {"type": "notes"},
    "sys/auth/": {"type": "door"},
    "sys/policies/": {"policy": 'path "kv/y" { capabilities = ["read"] }'},
    "sys/remount": {"from": "kv", "to": "m"},
    "sys/capabilities-self": {"paths": ["kv/x"]},
    "sys/": {},
    "auth/": {},
    "identity/": {"disabled": False},
}
"""The required parameters of a write, by path prefix."""

BOUNDS = st.dictionaries(st.sampled_from(["text", "x", "*"]), st.lists(st.sampled_from(["one", "t*"]), max_size=1))
EVERYTHING = ["create", "read", "update", "patch", "delete", "list"]
CAPABILITIES = st.one_of(
    st.just(EVERYTHING),
    st.just([*EVERYTHING, "sudo"]),
    st.just(["deny"]),
    st.lists(st.sampled_from(["create", "read", "update", "delete", "list", "sudo"]), min_size=1, unique=True),
)
ROLES = st.fixed_dictionaries(
    {
        "allowed_policies": st.lists(POLICIES, max_size=2, unique=True),
        "disallowed_policies": st.lists(st.sampled_from(["p0", "admin", "default"]), max_size=1),
        "orphan": st.booleans(),
    }
)
TEXTS = st.sampled_from([{"text": "one"}, {"text": "two"}, {"text": "one", "x": "three"}, {}])

BEGINNING: Rules = [
    {"path": "kv/*", "capabilities": EVERYTHING},
    {"path": "kv/y", "capabilities": ["deny"]},
    {"path": "kv/{{identity.entity.id}}/x", "capabilities": ["read"]},
    {"path": "auth/token/create", "capabilities": ["update"]},
    {"path": "auth/token/create/r", "capabilities": ["update"]},
]
"""The initial rules of users."""

ROLE = {"allowed_policies": ["p0", "p1"], "disallowed_policies": [], "orphan": False}

_MEMBERS = {"allowed": "allowed_parameters", "denied": "denied_parameters", "required": "required_parameters"}


@st.composite
def policies(draw: st.DrawFn) -> Rules:
    rules: Rules = []
    for pattern in draw(st.lists(st.sampled_from(PATTERNS), min_size=2, max_size=8)):
        one = {"path": pattern, "capabilities": draw(CAPABILITIES)}
        bounded = draw(st.sampled_from(["", "", "", "", *_MEMBERS]))
        if bounded:
            one[bounded] = draw(BOUNDS) if bounded != "required" else ["text"]
        rules.append(one)
    return rules


Who = int | list[int] | None


class Permissions(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.written: dict[str, Rules] = {
            NEEDED["sys/policies/"]["policy"]: [{"path": "kv/y", "capabilities": ["read"]}]
        }
        self.node = self.run(CoreNode(engines=[NotesEngine()], methods=[DoorMethod()]).bootstrap())
        self.model = Model(self.node.time, self.written)
        self.model.tokens[0].text = self.node.token

    def teardown(self) -> None:
        try:
            self.sweep_up()
        finally:
            self.loop.close()

    def run(self, work: Any) -> Any:
        return self.loop.run_until_complete(work)

    def token(self, number: int) -> Token:
        """Choose a valid token, with the root token first. From ALL upward, choose among all tokens ever created."""
        if number >= ALL:
            return self.model.tokens[(number - ALL) % len(self.model.tokens)]
        living = [token for token in self.model.tokens if self.model.lives(token)]
        return living[number % len(living)]

    def ask(self, who: Who, header: str, operation: str, path: str, data: dict[str, Any] | None = None) -> None:
        for one in who if isinstance(who, list) else [who]:
            self.ask_as(one, header, operation, path, data or {})

    def ask_as(self, who: int | None, header: str, operation: str, path: str, data: dict[str, Any]) -> None:
        """Send a request to the product and the model, and compare the responses."""
        token = None if who is None else self.token(who)
        if header == OWN:
            header = "" if token is None else token.space.path
        entities = [entity.id for space in self.model.spaces.values() for entity in space.entities]
        path = path.replace("{entity}", entities[-1] if entities else "nobody")
        request = self.node.request(
            operation, path, data, namespace=header, token="nobody's" if token is None else token.text
        )
        try:
            answer = self.run(self.node.core.handle(request))
        except HoldfastError as refused:
            answer = type(refused)
        self.model.was_move_rejected = answer is FailedPrecondition
        try:
            expected = self.model.ask(token, header, operation, path, dict(data))
        except HoldfastError as refused:
            expected = type(refused)
        note(f"token {who}: {operation} {header}:{path} {data} -> {answer}, {getattr(answer, 'data', '')}")
        outcome = expected.__name__ if isinstance(expected, type) else "served"
        event(f"{'root' if token and 'root' in token.policies else 'others'}: {outcome}")
        if isinstance(expected, type) or isinstance(answer, type):
            assert answer is expected, f"{answer} where the model has {expected}"
        elif isinstance(expected, Token):
            self.learn(expected, answer.auth)
        else:
            assert same(expected, answer.data), f"{answer.data} where the model has {expected}"

    def learn(self, token: Token, auth: dict[str, Any]) -> None:
        """Compare the response for a new token, and store the values that the product generated."""
        token.text, token.accessor = auth["client_token"], auth["accessor"]
        assert auth["token_policies"] == sorted(token.policies)
        assert auth["lease_duration"] == token.ttl
        assert auth["orphan"] == (token.parent is None)
        if token.entity is not None:
            token.entity.id = token.entity.id or auth["entity_id"]
        assert auth["entity_id"] == ("" if token.entity is None else token.entity.id)

    @initialize()
    def begin(self) -> None:
        """Create initial objects, so that short runs are meaningful."""
        self.run(self.node.ask("update", "secret/data/x", {"data": {"text": "one"}}))
        self.ask(0, "", "delete", "sys/mounts/secret")
        self.ask(0, "", "update", "sys/namespaces/a")
        for header in ("", "a/"):
            self.enable(0, header, "kv", "kv")
            self.enable_method(0, header, "door")
            self.ask(0, header, "update", "kv/x", {"text": "one"})
            self.write_policy(0, header, "admin", [{"path": "*", "capabilities": [*EVERYTHING, "sudo"]}])
            self.write_policy(0, header, "p0", BEGINNING)
            self.ask(0, header, "update", "auth/token/roles/r", ROLE)
            self.make_token(0, header, "create", {"policies": ["admin"]})
            admin = len(self.model.tokens) - 1
            self.make_token(admin, OWN, "create", {"policies": ["admin"]})
            self.make_token(admin + 1, OWN, "create", {"policies": ["p0"]})
            self.ask([admin + 1, admin + 2], OWN, "update", "kv/y", {"text": "two"})
            self.make_token(admin, OWN, "create", {"policies": ["p0"], "num_uses": 2})
            self.log_in(header, "", "door", "ann")
        self.ask(0, "", "patch", "kv")
        self.enable(0, "", "n", "notes")
        self.enable_method(0, "", "gate")
        self.log_in("", "", "gate", "bob")
        self.disable(0, "", "auth/gate")

    def call_the_roll(self) -> None:
        """Look up every token ever created, except those with remaining uses, which other rules need."""
        for number, token in enumerate(self.model.tokens):
            if not token.uses:
                self.ask(ALL + number, OWN, "read", "auth/token/lookup-self")

    # --- requests

    @rule(
        which=st.lists(st.tuples(ONE, st.integers(0, 9), OPERATIONS), min_size=3, max_size=10),
        name=st.sampled_from(WILDCARD_VALUES),
    )
    def use_rules(self, which: list[tuple[int, int, str]], name: str) -> None:
        """Request paths that the tokens' own rules match, so that many requests are allowed."""
        for who, number, operation in which:
            rules = self.model.rules(self.token(who))
            if rules:
                self.use_pattern(who, rules[number % len(rules)]["path"], name, operation)

    def use_pattern(self, who: int, pattern: str, name: str, operation: str) -> None:
        path = pattern.replace("+", name.split("/")[0]).replace("*", name)
        data = next((data for begin, data in NEEDED.items() if path.startswith(begin)), {"text": "one"})
        self.ask(who, OWN, operation, path, data if operation in ("create", "update") else {})

    @rule(who=WHO, header=SPACES, within=WITHIN, operation=OPERATIONS, at=MOUNTS, key=KEYS, data=TEXTS)
    def store(
        self, who: Who, header: str, within: str, operation: str, at: str, key: str, data: dict[str, Any]
    ) -> None:
        writes = operation in ("create", "update")
        self.ask(who, header, operation, f"{within}{at}/{key}", data if writes else {})

    @rule(who=WHO, header=SPACES, operation=OPERATIONS, key=KEYS, data=TEXTS)
    def keep(self, who: Who, header: str, operation: str, key: str, data: dict[str, Any]) -> None:
        self.ask(who, header, operation, f"cubbyhole/{key}", data if operation in ("create", "update") else {})

    @rule(who=WHO, header=SPACES, at=MOUNTS, type_=st.sampled_from(["kv", "kv", "notes", "door"]))
    def enable(self, who: Who, header: str, at: str, type_: str) -> None:
        options = {"options": {"version": "1"}} if type_ == "kv" else {}
        self.ask(who, header, "update", f"sys/mounts/{at}", {"type": type_, **options})

    @rule(who=WHO, header=SPACES, at=METHODS)
    def enable_method(self, who: Who, header: str, at: str) -> None:
        self.ask(who, header, "update", f"sys/auth/{at}", {"type": "door"})

    @rule(who=WHO, header=SPACES, at=st.one_of(MOUNTS.map("mounts/{}".format), METHODS.map("auth/{}".format)))
    def disable(self, who: Who, header: str, at: str) -> None:
        self.ask(who, header, "delete", f"sys/{at}")
        self.call_the_roll()

    @rule(who=WHO, header=SPACES, ends=st.one_of(*[st.tuples(x, x) for x in (MOUNTS, METHODS.map("auth/{}".format))]))
    def move(self, who: Who, header: str, ends: tuple[str, str]) -> None:
        self.ask(who, header, "update", "sys/remount", {"from": ends[0], "to": ends[1]})

    @rule(who=ADMINS, header=SPACES, name=NAMES, rules=policies())
    def write_policy(self, who: Who, header: str, name: str, rules: Rules) -> None:
        blocks = [
            {one["path"]: {_MEMBERS.get(member, member): value for member, value in one.items() if member != "path"}}
            for one in rules
        ]
        text = json.dumps({"path": blocks})
        self.written[text] = rules
        self.ask(who, header, "update", f"sys/policies/acl/{name}", {"policy": text})

    @rule(who=WHO, header=SPACES, name=st.one_of(POLICIES, st.sampled_from(["default", "P0"])))
    def delete_policy(self, who: Who, header: str, name: str) -> None:
        self.ask(who, header, "delete", f"sys/policies/acl/{name}")

    @rule(
        who=WHO,
        header=SPACES,
        path=st.sampled_from(["create", "create", "create", "create-orphan", "create/r", "create/r"]),
        data=st.fixed_dictionaries(
            {},
            optional={
                "policies": st.lists(
                    st.one_of(POLICIES, st.sampled_from(["admin", "default", "root"])), max_size=2, unique=True
                ),
                "ttl": st.sampled_from([10, 100, 10**7]),
                "explicit_max_ttl": st.sampled_from([0, 50]),
                "num_uses": st.sampled_from([0, 0, 1, 3]),
                "no_parent": st.booleans(),
                "type": st.sampled_from(["service", "batch"]),
            },
        ),
    )
    def make_token(self, who: Who, header: str, path: str, data: dict[str, Any]) -> None:
        self.ask(who, header, "update", f"auth/token/{path}", data)

    @rule(who=ADMINS, header=SPACES, operation=st.sampled_from(["update", "update", "delete"]), role=ROLES)
    def change_role(self, who: int, header: str, operation: str, role: dict[str, Any]) -> None:
        self.ask(who, header, operation, "auth/token/roles/r", role if operation == "update" else {})

    @rule(
        who=WHO, whose=ONE, header=SPACES, how=st.sampled_from(["revoke", "revoke", "revoke-orphan", "revoke-accessor"])
    )
    def revoke(self, who: Who, whose: int, header: str, how: str) -> None:
        token = self.token(whose)
        if token is not self.model.tokens[0]:
            data = {"accessor": token.accessor or "nobody's"} if how == "revoke-accessor" else {"token": token.text}
            self.ask(who, header, "update", f"auth/token/{how}", data)
            self.call_the_roll()

    @rule(who=ONE, header=SPACES)
    def revoke_itself(self, who: int, header: str) -> None:
        if self.token(who) is not self.model.tokens[0]:
            self.ask(who, header, "update", "auth/token/revoke-self")

    @rule(who=WHO, header=SPACES, increment=st.sampled_from([0, 5, 1000]))
    def renew(self, who: Who, header: str, increment: int) -> None:
        self.ask(who, header, "update", "auth/token/renew-self", {"increment": increment})

    @rule(header=SPACES, within=WITHIN, at=METHODS, name=st.sampled_from(["ann", "ann", "bob"]))
    def log_in(self, header: str, within: str, at: str, name: str) -> None:
        self.ask(None, header, "update", f"{within}auth/{at}/login/{name}")

    @rule(
        who=WHO,
        header=SPACES,
        operation=st.sampled_from(["read", "update", "update", "delete"]),
        policies=st.lists(POLICIES, max_size=2, unique=True),
        disabled=st.sampled_from([False, False, True]),
    )
    def change_entity(self, who: Who, header: str, operation: str, policies: list[str], disabled: bool) -> None:
        data = {"policies": policies, "disabled": disabled} if operation == "update" else {}
        self.ask(who, header, operation, "identity/entity/id/{entity}", data)

    @rule(
        who=WHO,
        header=SPACES,
        what=st.sampled_from(
            ["sys/mounts", "sys/auth", "sys/policies/acl", "sys/internal/ui/mounts", "auth/token/lookup-self"]
        ),
    )
    def look(self, who: Who, header: str, what: str) -> None:
        self.ask(who, header, "read", what)

    @rule(who=WHO, header=SPACES, within=WITHIN, at=MOUNTS, key=KEYS)
    def query_capabilities(self, who: Who, header: str, within: str, at: str, key: str) -> None:
        self.ask(who, header, "update", "sys/capabilities-self", {"paths": [f"{within}{at}/{key}"]})

    @rule(who=ADMINS, header=SPACES, name=st.sampled_from(["a", "b", "a/b", "kv"]))
    def make_space(self, who: Who, header: str, name: str) -> None:
        self.ask(who, header, "update", f"sys/namespaces/{name}")

    @rule(who=ADMINS, header=SPACES, name=st.sampled_from(["a", "b", "a/b"]))
    def remove_space(self, who: Who, header: str, name: str) -> None:
        self.ask(who, header, "delete", f"sys/namespaces/{name}")
        self.call_the_roll()

    @rule(
        who=ADMINS,
        header=SPACES,
        verb=st.sampled_from(["lock", "unlock", "unlock"]),
        name=st.sampled_from(["", "/a", "/b"]),
    )
    def lock(self, who: Who, header: str, verb: str, name: str) -> None:
        self.ask(who, header, "update", f"sys/namespaces/api-lock/{verb}{name}")

    # --- background events

    @rule(seconds=st.sampled_from([1, 9, 60, 500, 10**7]))
    def time_passes(self, seconds: int) -> None:
        self.node.time += seconds
        self.model.now += seconds
        self.call_the_roll()

    @rule()
    def sweep_up(self) -> None:
        """Collect unused records. Later requests would detect any other deletion."""
        keeper = self.node.housekeeper()
        assert not all(self.run(keeper.step()) for _ in range(200))
        txn = Transaction(self.node.consensus, self.node.barrier)
        table = MountTable.decode(self.run(txn.get(ROOT.shared(MOUNTS_NAME))))
        left = {name.removesuffix("/") for name in self.run(txn.list("shared/mount", limit=1000))}
        assert left <= {mount.uuid for mount in table.mounts.values()}


def same(expected: Any, actual: Any) -> bool:
    """Return whether a response matches the model's prediction. A set represents all keys of a list."""
    if isinstance(expected, set):
        return set(actual.get("keys", actual)) == expected
    if isinstance(expected, dict):
        return all(name in actual and same(value, actual[name]) for name, value in expected.items())
    return expected is ANY or bool(expected == actual)


@pytest.mark.hypothesis  # like the plugin's own mark, so that `make test-all` runs more examples
@pytest.mark.timeout(3600)  # shrinking a failure takes minutes
def test_authorization_matches_reference_model() -> None:
    with capture_logs():
        run_state_machine_as_test(
            Permissions,
            settings=settings(
                max_examples=LIVES,
                derandomize="LIVES" not in os.environ,
                stateful_step_count=50,
                deadline=None,
                suppress_health_check=list(HealthCheck),
                phases=[Phase.generate] if "HOLDFAST_FIRST_FAILURE" in os.environ else list(Phase),
                report_multiple_bugs=False,
            ),
        )


@pytest.fixture
def state(monkeypatch: pytest.MonkeyPatch) -> Iterator[Permissions]:
    """The state machine outside Hypothesis. Tokens 3 and 5 have only the policies p0 and default; 5 has an entity."""
    for reporter in ("note", "event"):  # they work only within Hypothesis
        monkeypatch.setitem(globals(), reporter, print)
    with capture_logs():
        machine = Permissions()
        try:
            machine.begin()
            yield machine
        finally:
            machine.teardown()


@pytest.mark.parametrize("at", sorted(set(MOUNT_PATHS)))
def test_each_pattern_shows_the_same_mounts_as_in_the_model(state: Permissions, at: str) -> None:
    state.make_space(0, "a/", "b")
    for header in ("", "a/", "a/b/"):
        state.enable(0, header, at, "notes")
    for pattern in PATTERNS:
        state.write_policy(0, "", "p0", [{"path": pattern, "capabilities": ["list"]}])
        for header in ("", "a/", "a/b/"):
            state.look([3, 5], header, "sys/internal/ui/mounts")


@pytest.mark.parametrize("capability", ["list", "read", "deny"])
def test_capabilities_on_a_folder_match_the_model(state: Permissions, capability: str) -> None:
    for pattern in PATTERNS:
        state.write_policy(0, "", "p0", [{"path": pattern, "capabilities": [capability]}])
        folder = pattern.replace("+", "x").replace("*", "x").removesuffix("/")
        state.ask(3, OWN, "update", "sys/capabilities-self", {"paths": [f"{folder}/"]})


@pytest.mark.parametrize("name", WILDCARD_VALUES)
def test_each_path_of_a_pattern_has_the_same_operations_as_in_the_model(state: Permissions, name: str) -> None:
    for pattern in PATTERNS:
        for operation in ("create", "read", "update", "patch", "list", "delete"):
            state.use_pattern(1, pattern.replace("{{identity.entity.id}}", "{entity}"), name, operation)


RESTRICTIONS: list[dict[str, Any]] = [
    *({"capabilities": names} for names in (EVERYTHING, ["deny"], ["read"], ["update"], ["delete"])),
    {"capabilities": EVERYTHING, "denied": {"*": []}},
    {"capabilities": EVERYTHING, "allowed": {"text": []}},
    {"capabilities": EVERYTHING, "required": ["text"]},
    {"capabilities": ["read"], "required": ["text"]},
]


@pytest.mark.parametrize("prefix", ["", "a/"])
@pytest.mark.parametrize(
    ("path", "data", "canonical"),
    [
        ("sys/remount", {"from": "kv", "to": "taken"}, "sys/mounts/kv"),
        ("sys/remount", {"from": "kv", "to": "taken"}, "sys/mounts/taken"),
        ("sys/remount", {"from": "auth/door", "to": "auth/door"}, "sys/auth/door"),
        ("auth/token/create-orphan", {"ttl": 10}, "auth/token/create"),
        ("auth/token/revoke-accessor", {"accessor": "unknown"}, "auth/token/revoke"),
        ("auth/token/revoke-orphan", {"token": "unknown"}, "auth/token/revoke"),
    ],
)
def test_rules_on_a_canonical_path_match_the_model(
    state: Permissions, prefix: str, path: str, data: dict[str, Any], canonical: str
) -> None:
    """Try every combination, because random sequences rarely have both rules and the request."""
    state.enable(0, prefix, "taken", "notes")  # so that an authorized move changes nothing
    granting = [path, f"{path.split('/')[0]}/*", "*"]
    restricting = [canonical, f"{canonical.rpartition('/')[0]}/*", "*"]
    for grant, pattern, restriction in itertools.product(granting, restricting, RESTRICTIONS):
        rules = [
            {"path": prefix + grant, "capabilities": [*EVERYTHING, "sudo"]},
            {"path": prefix + pattern, **restriction},
        ]
        state.write_policy(0, "", "p0", rules)
        state.ask(3, prefix, "update", path, data)
