"""Contexts: which one applies, where their tokens go, and their files."""

import asyncio
import functools
import io
import itertools
import json
import re
import shlex
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import pytest
from support.fakes.fake_server import TOKEN, FakeNode

from holdfast.client import AsyncClient, Client, ClientConfig, LocalError
from holdfast.client.agent.program import connection_variables
from holdfast.client.cli.app import App
from holdfast.client.cli.completion.commands import completions, read_typed
from holdfast.client.cli.main import cli, run
from holdfast.client.cli.requests import consequences
from holdfast.client.config import TOKEN_FILE_NAME, write_token_file
from holdfast.client.contexts.model import parse_context
from holdfast.client.contexts.store import ContextStore

ADDRESSES = {"a": ("127.0.0.1:1", "127.0.0.1:2"), "b": ("127.0.0.1:3",)}
FOREIGN = "127.0.0.1:4"


class Outcome(NamedTuple):
    code: int
    out: str
    err: str


class Shell:
    """Runs commands in one home directory. A typed line makes standard input a terminal."""

    def __init__(self, home: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = home
        self.directory = home / ".holdfast-contexts"
        self._capsys = capsys
        self._monkeypatch = monkeypatch

    def __call__(self, line: str, *, typed: str = "", vault_name: str = "", **environment: str) -> Outcome:
        stdin = io.TextIOWrapper(io.BytesIO(typed.encode()))
        stdin.isatty = lambda: bool(typed)
        self._monkeypatch.setattr(sys, "stdin", stdin)
        code = run(shlex.split(line), App(environment=environment, home=self.home, vault_name=vault_name))
        return Outcome(code, *self._capsys.readouterr())


@pytest.fixture
def store(tmp_path: Path) -> ContextStore:
    """The contexts a and b, each with a token, beside a token file."""
    store = ContextStore(tmp_path)
    for name, addresses in ADDRESSES.items():
        context = parse_context(name, {"addresses": list(addresses), "namespace": f"team-{name}"}, tmp_path)
        store.save(context)
        store.save_token(context, f"token-{name}")
    write_token_file(tmp_path / TOKEN_FILE_NAME, "from-file")
    return store


@pytest.fixture
def shell(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Shell:
    return Shell(tmp_path, capsys, monkeypatch)


@pytest.fixture
def prod(shell: Shell, node: FakeNode) -> Shell:
    """A shell that is logged in to the selected context prod."""
    assert shell(f"context set prod -address={node.address} -ca-cert={node.ca_file}").code == 0
    assert shell("context use prod").code == 0
    assert "stored in the context prod" in shell(f"login {TOKEN}").out
    return shell


def combine(**choices: tuple[str | None, ...]) -> Iterator[dict[str, str]]:
    for values in itertools.product(*choices.values()):
        yield {name: value for name, value in zip(choices, values, strict=True) if value is not None}


def configure(program: str, home: Path, flags: dict[str, str], environment: dict[str, str]) -> ClientConfig:
    if program == "sdk":
        overrides = {name: value for name, value in flags.items() if name != "context"}
        if "context" in flags:
            return ClientConfig.from_context(flags["context"], environment, home=home, **overrides)
        return ClientConfig.from_environment(environment, home=home, **overrides)
    app = App(environment=environment, home=home, settings=dict(flags), command=program)
    return (app.without_vault_variables() if program == "migrate vault" else app).config()


@pytest.mark.parametrize("selected", ["", "a"])
@pytest.mark.parametrize("program", ["kv get", "agent", "migrate vault", "sdk"])
def test_no_combination_sends_a_token_to_another_cluster(
    store: ContextStore, tmp_path: Path, program: str, selected: str
) -> None:
    if selected:
        store.select(selected)
    home_without_contexts = tmp_path / "other"
    home_without_contexts.mkdir()
    write_token_file(home_without_contexts / TOKEN_FILE_NAME, "from-file")
    own = ADDRESSES["a"][1]
    outcomes: Counter[str] = Counter()
    for flags, environment in itertools.product(
        combine(context=(None, "a", "b"), addresses=(None, own, FOREIGN, f"http://{own}", f"{own},{FOREIGN}")),
        combine(
            HOLDFAST_CONTEXT=(None, "a"),
            HOLDFAST_ADDR=(None, FOREIGN),
            VAULT_ADDR=(None, FOREIGN),
            HOLDFAST_TOKEN=(None, "from-variable"),
            VAULT_TOKEN=(None, "from-vault"),
            BAO_NAMESPACE=(None, "elsewhere"),
        ),
    ):
        case = (flags, environment)
        named = flags.get("context") or environment.get("HOLDFAST_CONTEXT")
        expected = named or (selected if program not in ("agent", "sdk") else "")
        try:
            config = configure(program, tmp_path, flags, environment)
        except LocalError:
            assert expected, case
            assert len(flags) + len(environment) > bool(named), case
            outcomes["error"] += 1
            continue
        outcomes[config.context] += 1
        if config.context:
            assert config.context == expected, case
            assert (config.token, config.namespace) == (f"token-{expected}", f"team-{expected}"), case
            assert set(config.addresses) <= set(ADDRESSES[expected]), case
            assert "context" in flags or not environment.keys() & {"HOLDFAST_ADDR", "HOLDFAST_TOKEN"}, case
        else:
            has_address = "addresses" in flags or environment.keys() & {"HOLDFAST_ADDR", "VAULT_ADDR"}
            assert "context" not in flags, case
            assert has_address or not expected, case
            variables = environment | {"HOLDFAST_CONTEXT": ""}
            assert config == configure(program, home_without_contexts, flags, variables), case
    assert outcomes.keys() == {"", "a", "b", "error"}


@pytest.mark.parametrize(
    ("change", "keeps_token"),
    [
        ({"addresses": ["https://127.0.0.1:2/"]}, True),
        ({"namespace": "other"}, True),
        ({"addresses": [*ADDRESSES["a"], FOREIGN]}, False),
        ({"addresses": "http://127.0.0.1:1"}, False),
        ({"ca_file": "other.crt"}, False),
        ({"tls_server_name": "other"}, False),
    ],
)
def test_edited_context_keeps_its_token_only_for_the_same_servers(
    store: ContextStore, shell: Shell, change: dict[str, object], keeps_token: bool
) -> None:
    file = shell.directory / "context-a.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | change), encoding="utf-8-sig")
    assert ClientConfig.from_context("a", {}, home=shell.home).token == ("token-a" if keeps_token else "")
    assert json.loads(shell("context show a -format=json").out)["token"] == ("stored" if keeps_token else "outdated")


def test_login_that_races_with_an_edit_or_a_deletion_stores_no_usable_token(store: ContextStore) -> None:
    logging_in = store.load("a")
    store.save(replace(logging_in, settings={"addresses": (FOREIGN,)}))
    store.save_token(logging_in, "late")
    assert store.load("a").token == ""
    store.delete("a")
    with pytest.raises(LocalError, match="was deleted"):
        store.save_token(logging_in, "late")
    assert not store.has_token_file("a")


def test_concurrent_changes_are_all_kept_in_private_files(store: ContextStore, shell: Shell) -> None:
    def work(name: str) -> None:
        for number in range(5):
            store.save_token(store.load(name), f"{name}-{number}")
            store.select(name)
            assert store.selected() in ADDRESSES

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, "abab"))
    assert [store.load(name).token for name in "ab"] == ["a-4", "b-4"]
    assert [path.stat().st_mode & 0o777 for path in shell.directory.iterdir()] == [0o600] * 5


def test_replacement_waits_for_a_windows_reader(store: ContextStore, monkeypatch: pytest.MonkeyPatch) -> None:
    real_replace = Path.replace

    def deny_once(source: Path, target: Path) -> None:
        monkeypatch.setattr(Path, "replace", real_replace)
        raise PermissionError

    monkeypatch.setattr(Path, "replace", deny_once)
    store.select("b")
    assert store.selected() == "b"


@pytest.mark.parametrize(
    ("content", "mode", "message"),
    [
        ('{"addresses": ["a:1"],}', 0o600, "not valid JSON (line 1"),
        ('{"addresses": "a:1", "addresses": "b:1"}', 0o600, "a setting twice"),
        ('{"addresses": "a:1", "token": "x"}', 0o600, "'token' is not a setting"),
        ('{"addresses": [1]}', 0o600, "a list of strings"),
        ("{}", 0o600, "at least one address"),
        ('{"addresses": "a:1"}', 0o666, "chmod 600"),
    ],
)
def test_invalid_file_is_named(store: ContextStore, shell: Shell, content: str, mode: int, message: str) -> None:
    file = shell.directory / "context-a.json"
    file.write_text(content)
    file.chmod(mode)
    outcome = shell("status -context=a")
    assert outcome.code == 1
    assert message in outcome.err
    assert str(file) in outcome.err
    assert [facts["name"] for facts in json.loads(shell("context list -format=json").out)] == ["b"]
    assert shell("context delete a").code == 0


@pytest.mark.parametrize(
    "line",
    [
        "context set ../x -address=a:1",
        "context set Prod -address=a:1",
        "context set x",
        "context set x -address=a:1 -token=t",
        "context set x -address=a:1 -ca-cert=missing.crt",
        "context use x",
        "context logout x",
        "context delete x",
        "context show",
        "status -context=",
    ],
)
def test_invalid_command_changes_nothing(shell: Shell, line: str) -> None:
    assert shell(line, HOLDFAST_ADDR=FOREIGN).code == 1
    assert not list(shell.home.iterdir())


def test_selected_context_serves_commands_and_is_named(prod: Shell, node: FakeNode) -> None:
    assert not (prod.home / TOKEN_FILE_NAME).exists()
    assert prod("kv put secret/a x=1").code == 0
    assert re.search(r"(?m)^Context +prod$", prod("status").out)
    assert json.loads(prod(f"status -format=json -address={node.address}").out)["context"] == "prod"
    assert (
        "Target: context prod, root namespace\nThis permanently"
        in prod("kv destroy -versions=1 secret/a", typed="no\n").err
    )
    assert (
        "Target: context prod, root namespace\nDynamic"
        in prod("migrate deactivate", typed="no\n", VAULT_ADDR=FOREIGN).err
    )
    assert TOKEN not in prod("context list").out + prod("context show -format=json").out


def test_every_typed_confirmation_names_the_target() -> None:
    sources = Path(sys.modules[App.__module__].__file__).parent.rglob("*.py")
    lines = [line for source in sources for line in source.read_text().splitlines()]
    prompt = re.compile(r"Type .* to continue|click\.(confirm|prompt)\(")
    prompts = [(before, line) for before, line in itertools.pairwise(lines) if prompt.search(line)]
    assert len(prompts) >= 2
    assert [line for before, line in prompts if "print_target()" not in before] == []


@pytest.mark.parametrize("line", ["context logout", "token revoke -self"])
def test_logging_out_removes_the_token(prod: Shell, line: str) -> None:
    write_token_file(prod.home / TOKEN_FILE_NAME, TOKEN)
    assert prod(line).code == 0
    assert not any(TOKEN in path.read_text() for path in prod.directory.iterdir())
    denied = prod("kv get secret/a")
    assert denied.code == 2
    assert "holdfast login -context=prod" in denied.err
    assert denied.err.endswith("Context: prod\n")


def test_both_clients_use_a_context(prod: Shell) -> None:
    config = ClientConfig.from_context(environment={}, home=prod.home)

    async def read() -> object:
        async with AsyncClient(config) as client:
            return (await client.kv.get("a")).data

    with Client(config) as client:
        client.kv.put("a", {"x": "1"})
    assert asyncio.run(read()) == {"x": "1"}
    with pytest.raises(LocalError, match="not an address of the context prod"):
        replace(config, addresses=FOREIGN)


def test_curl_command_gets_a_token_only_for_its_own_address(store: ContextStore, shell: Shell) -> None:
    def substitution(flags: str) -> str:
        return re.search(r"\$\(holdfast (.*?)\)", shell(f"read -output-curl-string x {flags}").out)[1]

    store.select("a")
    own = substitution("")
    assert shell(substitution(f"-address={FOREIGN}")).out == "from-file\n"
    store.select("b")
    assert shell(own).out == "token-a\n"
    assert "no longer used" in shell(f"context set a -address={FOREIGN}").err
    store.save_token(store.load("a"), "for-the-new-address")
    assert shell(own)[:2] == (1, "")


def test_agent_uses_a_context_only_with_its_addresses(store: ContextStore, shell: Shell) -> None:
    file = shell.home / "agent.hcl"
    assert shell(f"agent generate-config -context=a -type=env-template {file}").code == 0
    assert TOKEN_FILE_NAME not in file.read_text()
    file.write_text(file.read_text() + 'env_template "A" { contents = "a" }\n')
    assert shell(f"agent -context=a -check -config={file}").code == 0
    file.write_text(file.read_text() + f'vault {{ address = "{FOREIGN}" }}\n')
    assert "not an address of the context a" in shell(f"agent -context=a -check -config={file}").err
    config = ClientConfig.from_context("a", {}, home=shell.home)
    assert connection_variables(config, ca_directory="", skip_verify=False) == {"HOLDFAST_CONTEXT": "a"}


@pytest.mark.parametrize("command", ["agent", "proxy"])
def test_selection_does_not_move_a_service(store: ContextStore, shell: Shell, command: str) -> None:
    file = shell.home / "agent.hcl"
    listener = 'listener "tcp" {\n address = "127.0.0.1:5"\n tls_disable = true\n}\napi_proxy {}\n'
    file.write_text(f'{listener}vault {{ address = "{FOREIGN}" }}\n')
    store.select("a")
    assert shell(f"{command} -check -config={file}") == (0, "The configuration is valid.\n", "")


def test_migration_names_the_context_although_vault_addr_is_set(prod: Shell) -> None:
    app = App(environment={"VAULT_ADDR": FOREIGN}, home=prod.home, command="migrate vault")
    assert app.without_vault_variables().config().context == "prod"
    assert app.describe_target() == "context prod, root namespace"


def test_variable_cannot_disable_verification_for_a_context(store: ContextStore, tmp_path: Path) -> None:
    app = App(environment={"VAULT_SKIP_VERIFY": "true"}, home=tmp_path, settings={"context": "a"})
    assert not app.skips_verification()


def test_selection_warns_of_variables_and_ends_with_its_context(store: ContextStore, shell: Shell) -> None:
    assert "unset VAULT_ADDR" in shell("context use a", VAULT_ADDR=FOREIGN).err
    shell("context delete a")
    assert store.selected() == ""
    shell("context use b")
    shell("context clear")
    assert shell("print token") == (0, "from-file\n", "")


def test_vault_command_ignores_contexts(store: ContextStore, shell: Shell) -> None:
    store.select("a")
    assert shell("print token", vault_name="vault", HOLDFAST_CONTEXT="a", VAULT_TOKEN="own") == (0, "own\n", "")
    assert shell("print token -context=a", vault_name="vault")[:2] == (1, "")
    assert shell("context list", vault_name="vault").code == 127


@pytest.mark.parametrize(
    ("line", "names"), [("holdfast context use ", ["a", "b"]), ("holdfast kv get -context=b", ["-context=b"])]
)
def test_names_complete(store: ContextStore, tmp_path: Path, line: str, names: list[str]) -> None:
    assert [item.value for item in completions(read_typed(line), cli, App(environment={}, home=tmp_path))] == names


DOUBTFUL_TARGETS = [
    ("", {"HOLDFAST_CONTEXT": "prod", "VAULT_ADDR": FOREIGN}, "VAULT_ADDR names another cluster"),
    ("-context=prod", {"HOLDFAST_ADDR": "unix:///other"}, "HOLDFAST_ADDR names another cluster"),
    ("-context=prod", {"HOLDFAST_NAMESPACE": "team"}, "HOLDFAST_NAMESPACE names another namespace"),
    ("-context=prod", {"HOLDFAST_CONTEXT": "a"}, "HOLDFAST_CONTEXT names another cluster"),
    ("-context=prod", {"HOLDFAST_CONTEXT": "missing"}, "HOLDFAST_CONTEXT names another cluster"),
    ("", {"HOLDFAST_CONTEXT": ""}, "HOLDFAST_CONTEXT is empty"),
    ("", {"HOLDFAST_ADDR": " "}, "HOLDFAST_ADDR is empty"),
]


@pytest.mark.usefixtures("store")
@pytest.mark.parametrize(("flag", "environment", "problem"), DOUBTFUL_TARGETS)
def test_doubtful_target_stops_only_a_change(prod: Shell, flag: str, environment: dict[str, str], problem: str) -> None:
    assert prod("kv put secret/a x=1").code == 0
    stopped = prod(f"kv put {flag} secret/a x=2", **environment)
    assert stopped.code == 1
    assert re.search(f"{problem}.* the context prod, root namespace", stopped.err)
    assert prod(f"kv get {flag} -field=x secret/a", **environment)[:2] == (0, "1")
    for line in ("migrate deactivate", "write sys/leases/revoke-prefix/a b=c", "lease revoke a/b", "operator seal"):
        assert "Nothing was done" not in prod(f"{line} {flag}", **environment).err
    for line in (
        f"login {flag} {TOKEN}",
        f"token renew {flag}",
        f"lease renew {flag} a/b",
        f"write {flag} auth/a/login b=c",
    ):
        warned = prod(line, **environment).err
        assert (problem in warned, "Nothing was done" in warned) == (True, False)
    for path in ("kv/metadata/revoke", "kv/metadata/sys/seal"):
        assert "Nothing was done" in prod(f"delete {flag} {path}", **environment).err


def test_ignored_context_of_the_same_cluster_is_doubtful_only_for_its_namespace(prod: Shell, node: FakeNode) -> None:
    prod(f"context set twin -address={node.address}")
    assert prod("kv put -context=prod secret/a x=1", HOLDFAST_CONTEXT="twin")[::2] == (0, "")
    prod(f"context set twin -address={node.address} -namespace=team")
    assert "names another namespace" in prod("kv put -context=prod secret/a x=1", HOLDFAST_CONTEXT="twin").err


@pytest.mark.parametrize("namespace", ["team/", "/team", "/", "team//web", "team/ "])
@pytest.mark.parametrize("source", ["-namespace", "HOLDFAST_NAMESPACE", "VAULT_NAMESPACE"])
def test_namespace_with_a_stray_slash_stops_only_a_change(
    shell: Shell, node: FakeNode, source: str, namespace: str
) -> None:
    variables = {"HOLDFAST_ADDR": node.address, "HOLDFAST_CACERT": str(node.ca_file), "HOLDFAST_TOKEN": TOKEN}
    flag = f"-namespace='{namespace}'" if source == "-namespace" else ""
    variables |= {} if flag else {source: namespace}

    def judge(line: str, typed: str = "") -> tuple[bool, bool]:
        err = shell(f"{line} {flag}", typed=typed, **variables).err
        return "stray slash" in err, "Nothing was done" in err

    assert judge("kv put secret/a x=1") == (True, True)
    assert judge("kv put secret/a x=1", typed="yes\n") == (True, False)
    assert judge("lease revoke a/b") == (True, False)
    assert judge("kv get secret/a") == (False, False)
    assert judge(f"context set new -address={node.address}") == (bool(flag), False)


@pytest.fixture
def passed_on(prod: Shell, monkeypatch: pytest.MonkeyPatch) -> Callable[..., tuple[dict[str, str], str]]:
    """Runs `holdfast run` with flags and variables, and returns its program's environment and its warnings."""
    monkeypatch.setattr("holdfast.client.cli.commands.run._read", lambda *_: {})  # the fake node has no namespaces

    def start(flags: str, **variables: str) -> tuple[dict[str, str], str]:
        replace_process = mock.Mock(side_effect=FileNotFoundError)
        monkeypatch.setattr("holdfast.client.system.programs.replace_process", replace_process)
        err = prod(f"run {flags} -secret=secret/a -- program", **variables).err
        return replace_process.call_args.args[1], err

    return start


@pytest.mark.usefixtures("store")
@pytest.mark.parametrize(("flag", "variables"), [("-context=prod", {}), ("", {}), ("", {"HOLDFAST_CONTEXT": "prod"})])
def test_run_passes_its_namespace_with_its_context(
    passed_on: Callable, tmp_path: Path, flag: str, variables: dict[str, str]
) -> None:
    inherited, _ = passed_on(f"{flag} -namespace=team", **variables)

    def choose(flags: dict[str, str], **more: str) -> str:
        return configure("kv get", tmp_path, flags, inherited | more).namespace

    assert [choose({}), choose({"namespace": "own"})] == ["team", "own"]
    assert [choose({"context": "prod"}), choose({}, HOLDFAST_CONTEXT="a")] == ["", "team-a"]
    assert choose({}, HOLDFAST_CONTEXT="", VAULT_ADDR=FOREIGN) == ""
    assert App(environment=inherited, home=tmp_path).target_flags() == " -context=prod -namespace=team"
    for inner_flag, namespace in (("", "team"), ("-context=prod", "")):
        assert configure("kv get", tmp_path, {}, passed_on(inner_flag, **inherited)[0]).namespace == namespace


@pytest.mark.parametrize(
    ("flags", "variables", "code"),
    [
        ("-namespace=team/", {}, 1),
        ("-namespace=", {}, 1),
        ("", {"HOLDFAST_CONTEXT": ""}, 1),
        ("-context=prod", {"HOLDFAST_CONTEXT": "", "VAULT_ADDR": ""}, 0),
    ],
)
def test_program_of_run_is_stopped_only_if_the_target_of_run_was_doubtful(
    prod: Shell, passed_on: Callable, flags: str, variables: dict[str, str], code: int
) -> None:
    outcome = prod("kv put secret/a x=2", **passed_on(flags, **variables)[0])
    assert (outcome.code, "Nothing was done" in outcome.err) == (code, bool(code))


@pytest.mark.parametrize("name", ["HOLDFAST_ADDR", "VAULT_ADDR", "BAO_ADDR", "HOLDFAST_CONTEXT"])
def test_run_names_the_variable_that_its_program_follows(passed_on: Callable, name: str) -> None:
    assert f"{name} is set, so the program's own" in passed_on("-context=prod", **{name: FOREIGN})[1]
    assert "program's own" not in passed_on("", HOLDFAST_CONTEXT="prod", VAULT_ADDR=FOREIGN)[1]


def test_variables_that_agree_or_are_overridden_by_their_flag_get_no_warning(prod: Shell, node: FakeNode) -> None:
    for flags, environment in [
        ("", {"VAULT_ADDR": f"https://{node.address}/", "VAULT_TOKEN": "other", "VAULT_NAMESPACE": "root"}),
        (f"-address={node.address} -namespace=root", {"VAULT_ADDR": FOREIGN, "VAULT_NAMESPACE": "team"}),
        ("-context=prod", {"HOLDFAST_ADDR": ""}),
    ]:
        assert prod(f"kv put {flags} secret/a x=1", HOLDFAST_CONTEXT="prod", **environment)[::2] == (0, "")


def test_every_command_with_a_consequence_exists() -> None:
    for groups in consequences.COMMANDS.values():
        for line in (f"{group} {name}" for group, names in groups.items() for name in names.split()):
            assert functools.reduce(lambda group, word: group.part(word), line.split(), cli) is not None, line


def test_context_of_run_replaces_only_the_selection_of_the_command(store: ContextStore, tmp_path: Path) -> None:
    def choose(program: str, **more: str) -> str:
        return configure(program, tmp_path, {}, {"HOLDFAST_RUN_CONTEXT": "b", **more}).context

    store.select("a")
    assert choose("kv get") == "b"
    assert choose("kv get", HOLDFAST_CONTEXT="a") == "a"
    assert [choose("kv get", VAULT_ADDR=FOREIGN), choose("agent"), choose("sdk")] == ["", "", ""]
    assert ClientConfig.from_context(None, {"HOLDFAST_RUN_CONTEXT": "b"}, home=tmp_path).context == "a"


def test_print_token_never_prints_the_token_of_another_cluster(store: ContextStore, shell: Shell) -> None:
    store.select("a")
    assert shell("print token")[:2] == (1, "")
    assert shell("print token", HOLDFAST_NAMESPACE="conflicting")[:2] == (1, "")
    assert shell("print token", HOLDFAST_CONTEXT="b", VAULT_TOKEN="other")[:2] == (1, "")
    assert shell("print token", HOLDFAST_TOKEN="own")[:2] == (0, "own\n")


@pytest.mark.usefixtures("store")
def test_replacing_a_context_names_each_change(shell: Shell) -> None:
    assert shell("context set a -address=127.0.0.1:1").err.splitlines() == [
        "Changed addresses from 127.0.0.1:1,127.0.0.1:2 to 127.0.0.1:1.",
        "Warning: namespace was team-a, and is removed, because this command replaces all settings.",
    ]
    assert shell("context set a -address=127.0.0.1:1").err == ""


@pytest.mark.parametrize(
    ("line", "environment"),
    [
        ("status", {}),
        ("secrets disable kv", {}),
        ("namespace delete web", {}),
        ("migrate deactivate", {"BAO_ADDR": "b"}),
    ],
)
def test_target_without_a_context_is_its_address_and_namespace(
    shell: Shell, node: FakeNode, line: str, environment: dict[str, str]
) -> None:
    variables = {"HOLDFAST_ADDR": node.address, "HOLDFAST_CACERT": str(node.ca_file), "HOLDFAST_NAMESPACE": "team"}
    outcome = shell(line, typed="no\n", HOLDFAST_TOKEN=TOKEN, **variables, **environment)
    assert f"Target: https://{node.address}, namespace team" in outcome.err.splitlines()
    assert "Target" not in outcome.out


def test_commands_work_without_a_home_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Path, "home", mock.Mock(side_effect=RuntimeError))
    for vault_name in ("", "vault"):
        assert App(environment={}, vault_name=vault_name).config().token == ""
    assert ClientConfig.from_environment({}).token == ""
