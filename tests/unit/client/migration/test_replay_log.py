"""Reading Vault's audit logs for a replay, without a cluster: formats, damage, pairing, the cache and changes."""

import bz2
import copy
import gzip
import json
import lzma
import random
import subprocess
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from support.checkout import ROOT
from support.pytest_plugins.prerequisites import require

from holdfast.client.migration.replay import decisions, lines, pairs
from holdfast.client.migration.replay.changes import Changes, Subject
from holdfast.client.migration.replay.comparison import Comparison, Observation
from holdfast.client.migration.replay.dry_run import UNKNOWN, Decision, Question
from holdfast.client.migration.replay.entries import Entry, Verdict, parse_entry
from holdfast.client.migration.replay.inventory import Inventory
from holdfast.client.migration.replay.pairs import one_per_request, read_entries
from holdfast.client.migration.replay.report import Report
from holdfast.client.migration.replay.roles import role_folders

INVENTORY = Inventory(accessors={f"{UNKNOWN}aa": "accessor"}, values={f"{UNKNOWN}bb": "red"}, metadata_keys={"team"})
DENIAL = "1 error occurred:\n\t* permission denied\n\n"


def logged(path: str = "kv/a", kind: str = "response", second: int = 0, **request: Any) -> dict[str, Any]:
    auth = {"accessor": f"{UNKNOWN}aa", "token_policies": ["app"], "metadata": {"team": "a", "role": "web"}}
    return {
        "auth": {**auth, "policy_results": {"allowed": True, "granting_policies": [{"namespace_path": "team/"}]}},
        "request": {"id": path, "operation": "read", "path": path, "namespace": {"path": "team/"}, **request},
        "time": f"2026-01-01T00:00:{second:02}.123456789Z",
        "type": kind,
    }


def entry(*arguments: Any, **request: Any) -> Entry:
    return parse_entry(logged(*arguments, **request), INVENTORY)


def read(file: Path, content: bytes) -> tuple[list[Entry], Report]:
    file.write_bytes(content)
    report = Report()
    return list(read_entries([file], INVENTORY, report)), report


def _split(text: str) -> list[str]:
    return [text[start : start + 97] for start in range(0, len(text), 97)]


def _cri(line: str) -> str:
    *parts, last = _split(line)
    prefix = "2026-01-01T00:00:00.1Z"
    return "".join(f"{prefix} stdout P {part}\n{prefix} stderr F [INFO] core: up\n" for part in parts) + (
        f"{prefix} stdout F {last}"
    )


FRAMINGS: list[Callable[[str], str]] = [
    str,
    "Jan  1 00:00:00 host vault[12]: {}".format,
    '<38>1 2026-01-01T00:00:00Z host vault 12 - [origin ip="192.0.2.1"] \ufeff{}'.format,
    "vault-0  | @cee:{} ".format,
    _cri,
    lambda line: "\n".join(json.dumps({"log": part, "stream": "stdout", "time": "t"}) for part in _split(line + "\n")),
    lambda line: json.dumps({"MESSAGE": line, "_PID": "12"}),
    lambda line: json.dumps({"message": json.loads(line)}),
    lambda line: json.dumps({"log": {"offset": 1}, "message": line, "event": {"original": line}}),
    lambda line: json.dumps({"preview": False, "result": {"_raw": line}}),
    lambda line: json.dumps({"hits": {"hits": [{"_id": "1", "_source": json.loads(line)}]}}),
    lambda line: json.dumps({"line": "[INFO]  core: up"}) + "\n" + json.dumps({"labels": {}, "line": line}),
    lambda line: json.dumps({"http": {"request": {}}, "jsonPayload": json.loads(line)}),
    lambda line: json.dumps({"values": [["1", json.dumps({"log": line})]]}),
    "==> Vault server configuration:\n\nAdministrative Namespace: \nhost vault[1]:     Cgo: disabled\n{}".format,
    lambda line: f'\n2026-01-01T00:00:00.000Z [WARN]  core: slow: a={{"b"\n{{"@level":"info"}}\n{line}',
]
COMPRESSIONS: list[Callable[[bytes], bytes]] = [bytes, gzip.compress, bz2.compress, lzma.compress]


@pytest.mark.parametrize("seed", range(40))
def test_every_framing_compression_and_encoding_gives_the_same_entries(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    paths = ["".join(rng.choices(['"', "{", "}", "\\", "é", "\u2028", "😀", " [INFO] ", "a/"], k=6)) for _ in range(12)]
    texts = [rng.choice(FRAMINGS)(json.dumps(logged(path), ensure_ascii=rng.random() < 0.5)) for path in paths]
    text = ("\n".join(texts) + rng.choice(("", "\n"))).replace("\n", rng.choice(("\n", "\r\n")))
    content = rng.choice(COMPRESSIONS)(text.encode(rng.choice(("utf-8", "utf-8-sig"))))
    entries, report = read(tmp_path / "log", content)
    assert (entries, report.unreadable) == ([entry(path) for path in paths], [])


@pytest.mark.parametrize("seed", range(20))
def test_each_truncated_line_is_named_and_the_others_are_read(seed: int, tmp_path: Path) -> None:
    rng, texts = random.Random(seed), [json.dumps(logged(f"kv/{number}")) for number in range(1, 21)]
    damaged = sorted(rng.sample(range(1, 21), 6))
    for number in damaged:
        text, cut = texts[number - 1], rng.randrange(1, len(texts[number - 1]) - 1)
        texts[number - 1] = rng.choice((text[:cut], text[cut:]))
    entries, report = read(tmp_path / "log", "\n".join(texts).encode())
    assert [one.line for one in report.unreadable] == damaged
    assert [one.id for one in entries] == [f"kv/{number}" for number in range(1, 21) if number not in damaged]


def test_field_of_any_type_is_parsed_or_reported(tmp_path: Path) -> None:
    rng, original = random.Random(1), logged(data={"a": ["b"]}, wrap_ttl=5, remote_address="::1")
    values = [None, True, -1, 10**30, float("nan"), "", "\ud800", "x" * 5000, [], [1], [["a"]], {}, {"\ud800": {}}]
    texts = []
    for _ in range(1000):
        changed = parent = copy.deepcopy(original)
        while isinstance(parent[name := rng.choice(list(parent))], dict) and rng.random() < 0.8:
            parent = parent[name]
        parent[name] = rng.choice(values)
        texts.append(json.dumps(changed))
    entries, report = read(tmp_path / "log", "\n".join(texts).encode())
    assert len(entries) + report.unreadable_count == len(texts)
    assert min(len(entries), report.unreadable_count) > 100
    for one in entries:
        json.dumps([*one.call, json.loads(one.call.data or "{}")], ensure_ascii=False, allow_nan=False).encode()


@pytest.mark.parametrize("compression", ["gzip", "bzip2", "xz", "zstd"])
def test_a_truncated_archive_is_named(compression: str, tmp_path: Path) -> None:
    text = "".join(json.dumps(logged(f"kv/{number}")) + "\n" for number in range(200)).encode()
    if compression == "zstd":
        content = subprocess.run([require("zstd")], input=text, capture_output=True, check=True).stdout
    else:
        content = {"gzip": gzip.compress, "bzip2": bz2.compress, "xz": lzma.compress}[compression](text)
    entries, report = read(tmp_path / "log", content + content)
    assert (len(entries), report.unreadable) == (400, [])
    assert [one.line for one in read(tmp_path / "log", content[:-20])[1].unreadable][-1:] == [0]


def test_envelope_without_a_readable_entry_is_named(tmp_path: Path) -> None:
    nested = logged()
    for _ in range(20):
        nested = {"inner": nested}
    envelopes = [nested, {"host": "a"}, {"log": "", "result": {"_raw": json.dumps(logged())[:-9]}}]
    entries, report = read(tmp_path / "log", "\n".join(map(json.dumps, envelopes)).encode())
    assert (entries, [one.line for one in report.unreadable]) == ([], [1, 2, 3])


def test_an_overlong_line_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lines, "LINE_CHARS_MAX", 1000)
    text = "\n".join(json.dumps(logged(data={"a": "b" * size})) for size in (3000, 1))
    entries, report = read(tmp_path / "log", text.encode())
    assert (len(entries), [one.line for one in report.unreadable]) == (1, [1])


def test_hashes_are_resolved_or_become_unknown() -> None:
    call = entry(data={"color": f"{UNKNOWN}bb", "list": [f"{UNKNOWN}cc"], "clear": "text"}).call
    assert json.loads(call.data) == {"color": "red", "list": [UNKNOWN], "clear": "text"}
    assert (call.accessor, call.token_namespace, call.metadata) == ("accessor", "team/", (("team", "a"),))


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, Verdict.SERVED),
        ({"type": "request"}, Verdict.AUTHORIZED),
        ({"type": "request", "auth": {"policies": ["app"]}}, Verdict.UNDECIDED),
        ({"error": "permission denied"}, Verdict.FAILED),
        ({"response": {"data": {"error": UNKNOWN}}}, Verdict.FAILED),
        ({"response": {"data": {"error": UNKNOWN}, "mount_type": "kv"}}, Verdict.SERVED),
        ({"error": DENIAL, "auth": {"policies": ["app"]}}, Verdict.DENIED),
        ({"error": DENIAL, "auth": None}, Verdict.UNDECIDED),
    ],
)
def test_verdict_is_parsed_from_audit_entry(fields: dict[str, Any], expected: Verdict) -> None:
    assert parse_entry({**logged(), **fields}, INVENTORY).verdict is expected


def test_each_request_is_replayed_once_in_any_order(monkeypatch: pytest.MonkeyPatch) -> None:
    entries = [entry(f"kv/{number}", "request") for number in range(30)] + [entry(f"kv/{n}") for n in range(10, 40)]
    random.Random(1).shuffle(entries)
    expected = sorted((f"kv/{number}", number >= 10) for number in range(40))
    assert sorted((one.id, one.is_response) for one in one_per_request(entries)) == expected
    monkeypatch.setattr(pairs, "UNPAIRED_MAX", 3)
    assert {(one.id, one.is_response) for one in one_per_request(entries)} > set(expected)


@pytest.mark.parametrize("cached_max", [5, 1000])
def test_each_entry_gets_its_own_decision(cached_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("CACHED_MAX", cached_max), ("BATCH_MAX", 4), ("WAITING_MAX", 9)):
        monkeypatch.setattr(decisions, name, value)
    rng, asked = random.Random(1), []

    def decide(questions: Sequence[Question]) -> list[Decision]:
        asked.extend(question.path for question in questions)
        return [Decision("allowed", route=question.path) for question in questions]

    entries = [entry(f"kv/{rng.randrange(50)}") for _ in range(600)]
    attached = list(decisions.Decisions(decide).attach(entries))
    assert sorted(one.id for one, _ in attached) == sorted(one.id for one in entries)
    assert all(one.call.path == decision.route for one, decision in attached)
    assert (len(asked) == len(set(asked))) == (cached_max > 50)


@pytest.mark.parametrize(
    ("changed", "first", "last", "explains"),
    [(20, 5, 10, True), (7, 5, 10, False), (40, 5, 10, False), (40, 45, 50, True), (20, 45, 50, False)],
)
def test_only_a_change_between_the_requests_and_the_snapshot_explains_them(
    changed: int, first: int, last: int, explains: bool
) -> None:
    changes, subject = Changes(datetime(2026, 1, 1, 0, 0, 55, tzinfo=UTC)), Subject("policy", "team/app")
    changes.note(entry("sys/policies/acl/App", "response", changed, operation="update"))
    for second in (30, 2, 58):
        changes.note(entry("sys/storage/raft/snapshot", "response", second))
    times = (entry("kv/a", "response", second).time for second in (first, last))
    assert (changes.find([subject], *times) == subject) is explains


def test_each_folder_of_roles_can_be_listed() -> None:
    checked = 0
    for page in (ROOT / "docs/reference/api").glob("*.md"):
        sections = page.read_text().split("\n## ")
        mount = page.stem.replace("auth-", "auth/")
        for folder in role_folders(mount):
            heading = f"{mount}/{folder}"
            assert any("LIST**" in text for text in sections if text.partition("\n")[0].strip("`/") == heading), heading
            checked += 1
    assert checked > 20


@pytest.mark.parametrize(("outcome", "kind"), [("allowed", ""), ("denied", "denied"), ("unknown", "unknown")])
def test_denial_of_a_request_that_failed_in_vault_is_observed_without_a_finding(outcome: str, kind: str) -> None:
    report = Report()
    seen: list[Observation] = []
    comparison = Comparison(INVENTORY, Changes(datetime.now(UTC)), report, seen.append)
    comparison.add(entry()._replace(verdict=Verdict.FAILED), Decision(outcome))
    comparison.finish()
    assert [one.kind for one in seen] == [kind]
    assert not report.findings
