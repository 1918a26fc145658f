"""The UI and `holdfast kv` treat one folder alike: many secrets, odd names, and a secret that a policy protects."""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import quote

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.node.kv import rule
from support.processes.command import Holdfast

NAMESPACE = "alike"
PROTECTED = "keep"
JSON_TEXT = "texts/json"
ODD_NAMES = ("cn=app,ou=ops", " leading", "trailing ", " ", ",", "100% #?&+", "\u2003wide", "é", "e\u0301", "😀", "*")
IMPORT_SECRETS_MAX = 500
PAGE_SIZE = 1000
JOB_TIMEOUT_MS = 900_000


@dataclass(frozen=True)
class Outcome:
    """How many secrets a task changed or exported, and the names that it reported."""

    done: int
    failed: set[str]
    warned: frozenset[str] = frozenset()


class Client(Protocol):
    def run(self, verb: str) -> Outcome:
        """Preview and confirm a task on the folder. An import reads the document's file, and an export replaces it."""


@dataclass
class Command:
    holdfast: Holdfast
    folder: str
    file: Path

    def run(self, verb: str) -> Outcome:
        arguments = {
            "import": f"{self.folder} {self.file}",
            "export": f"{self.folder} {self.file}",
            "delete": f"-recursive {self.folder}",
            "undelete": f"-recursive -since=1h {self.folder}",
            "destroy": f"-recursive -permanent {self.folder}",
        }
        ended = self.holdfast.run(f"kv {verb} -format=json -namespace={NAMESPACE} {arguments[verb]}")
        assert f"namespace {NAMESPACE}" in ended.err
        statuses = {one["path"].removeprefix(f"{self.folder}/"): one["status"] for one in ended.json["data"]["results"]}
        failed = {name for name, status in statuses.items() if status == "failed"}
        assert ended.code == (2 if failed else 0)
        warned = re.findall(f"the only value of {self.folder}/(.*), not its JSON", ended.err)
        return Outcome(list(statuses.values()).count("done"), failed, frozenset(warned))


@dataclass
class Browser:
    ui: Ui
    token: str
    folder: str
    file: Path

    def run(self, verb: str) -> Outcome:
        page = self.ui.open(f"/secrets/{self.folder}/?view={verb}&namespace={NAMESPACE}", token=self.token)
        if verb == "export":
            with page.expect_download(timeout=JOB_TIMEOUT_MS) as download:
                self.ui.click("Download")
            download.value.save_as(self.file)
        else:
            self._preview_and_confirm(verb)
        past = {"import": "created", "export": "exported", "destroy": "destroyed"}.get(verb, f"{verb}d")
        summary = page.get_by_text(re.compile(rf"\d {past}")).inner_text()
        counts = {status: int(count.replace(",", "")) for count, status in re.findall(r"(\d[\d,]*) (\w+)", summary)}
        failed = self._find_names("denied|failed")
        assert len(failed) == counts.get("denied", 0) + counts.get("failed", 0)
        return Outcome(counts[past], failed, frozenset(self._find_names("not its JSON")))

    def _preview_and_confirm(self, verb: str) -> None:
        page = self.ui.page
        if verb == "import":
            page.get_by_label("JSON or YAML file").set_input_files(self.file)
        self.ui.click("Preview")
        expect(page.get_by_text(f"in the namespace {NAMESPACE}?")).to_be_visible(timeout=JOB_TIMEOUT_MS)
        if verb == "destroy":
            self.ui.fill(f"Type {self.folder}/ to confirm", f"{self.folder}/")
        page.get_by_role("button", name=re.compile(rf"^{verb} \d", re.IGNORECASE)).click()
        expect(page.get_by_role("heading", name="Result", exact=True)).to_be_visible(timeout=JOB_TIMEOUT_MS)

    def _find_names(self, pattern: str) -> set[str]:
        rows = self.ui.page.get_by_role("row").filter(has_text=re.compile(pattern))
        return set(rows.locator("code").all_text_contents())


@pytest.fixture(scope="module", autouse=True)
def _namespace(api: Api) -> None:
    api.write(f"sys/namespaces/{NAMESPACE}")


def add_destroyed(api: Api, mount: str, names: list[str]) -> None:
    secrets = [{"path": f"app/{name}", "versions": [{"version": 1, "destroyed": True}]} for name in names]
    for start in range(0, len(secrets), IMPORT_SECRETS_MAX):
        api.write(f"{NAMESPACE}/{mount}/import", {"secrets": secrets[start : start + IMPORT_SECRETS_MAX]})


def list_current(api: Api, mount: str) -> dict[str, Any]:
    """Return the metadata of each secret's current version."""
    listed = api.request("LIST", f"{NAMESPACE}/{mount}/metadata/app?recursive=true&details=true")
    return {secret["name"]: secret["current"] for secret in listed["data"]["secrets"]}


def list_readable(api: Api, mount: str) -> set[str]:
    return {name for name, current in list_current(api, mount).items() if current["has_value"]}


@pytest.mark.parametrize("kind", ["command", "browser"])
@pytest.mark.parametrize(
    ("destroyed", "readable"),
    [
        # A page has 1,000 names, and a batch of metadata has 100. Destroyed secrets fill the page at little cost.
        pytest.param(900, 101, id="1001"),
        pytest.param(0, 10_000, id="10000", marks=[pytest.mark.exhaustive, pytest.mark.timeout(3600)]),
    ],
)
def test_folder_is_imported_exported_deleted_undeleted_and_destroyed(
    ui: Ui, api: Api, tmp_path: Path, kind: str, destroyed: int, readable: int
) -> None:
    if readable > PAGE_SIZE:
        ui.stop_recording_requests()
    mount = f"{kind}{readable}"
    route = f"{NAMESPACE}/{mount}"
    api.write(f"{NAMESPACE}/sys/mounts/{mount}", {"type": "kv", "options": {"version": "2"}})
    api.write(f"{route}/data/app/{PROTECTED}", {"data": {"key": "protected"}})
    api.write(f"{route}/data/app/{JSON_TEXT}", {"text": '{"value": "x"}'})
    api.write(f"{route}/data/app/texts/plain", {"text": "x"})
    texts = {JSON_TEXT: {"value": "x"}, "texts/plain": {"value": "x"}}
    odd = [*ODD_NAMES, *(f"{name}/{name}" for name in ODD_NAMES)]  # each is also the only secret of a folder
    many = [f"many/{number:05}" for number in range(destroyed, destroyed + readable)]
    imported = {name: {"name": name} for name in (*odd, *many)}
    everything = {*imported, *texts, PROTECTED}

    denials = "".join(rule(f"{route}/{prefix}/app/{PROTECTED}", '"deny"') for prefix in ("data", "destroy"))
    token = api.create_token(mount, rule(f"{route}/*") + denials)
    file = tmp_path / "app.json"
    client: Client = Browser(ui, token, f"{mount}/app", file)
    if kind == "command":
        client = Command(Holdfast(ui.running, HOLDFAST_TOKEN=token), f"{mount}/app", file)

    file.write_text(json.dumps(imported | {PROTECTED: {"key": "replaced"}}))
    assert client.run("import") == Outcome(len(imported), {PROTECTED})
    assert list_readable(api, mount) == everything
    for name in odd:
        assert api.read(f"{route}/data/app/{quote(name)}")["data"] == imported[name]

    file.unlink()
    allowed = len(everything) - 1
    assert client.run("export") == Outcome(allowed, {PROTECTED}, frozenset({JSON_TEXT}))
    assert file.read_text() == json.dumps(imported | texts, indent=2, sort_keys=True, ensure_ascii=False) + "\n"

    add_destroyed(api, mount, [f"many/{number:05}" for number in range(destroyed)])
    assert client.run("delete") == Outcome(allowed, {PROTECTED})
    assert list_readable(api, mount) == {PROTECTED}

    assert client.run("undelete") == Outcome(allowed, set())
    assert list_readable(api, mount) == everything

    assert client.run("destroy") == Outcome(allowed, {PROTECTED})
    assert [name for name, current in list_current(api, mount).items() if not current["destroyed"]] == [PROTECTED]
    assert api.read(f"{route}/data/app/{PROTECTED}")["data"] == {"key": "protected"}
