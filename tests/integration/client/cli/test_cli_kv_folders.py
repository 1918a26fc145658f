"""`kv export`, `kv import`, the recursive deletions and binary files, against real nodes."""

import base64
import contextlib
import json
import os
import re
import signal
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partialmethod
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.processes.command import Holdfast, run_as_vault
from support.processes.running import Running, running_cluster

from holdfast.client import Client
from holdfast.client.api import Kv
from holdfast.client.cli.app import App
from holdfast.client.cli.data_files.folder_document import Entry, format_document
from holdfast.client.cli.kv.binary import BINARY_BYTES_MAX
from holdfast.client.cli.kv.folders.folder import Folder
from holdfast.client.cli.output.progress import ProgressLine
from holdfast.proto.errors import Unavailable

SECRETS = {"shop": {"a": "no"}, "shop/db": {"password": "hunter2", "port": 5432}, "top": {"a": "007"}}
CONTENT = bytes(range(256)) + b"\r\n\xef\xbb\xbf\n"
COMMAND = str(Path(sys.executable).with_name("holdfast"))


class Mount:
    """A new KV mount. In command lines, M stands for its path."""

    def __init__(self, running: Running, client: Client, name: str, version: int) -> None:
        self.client = client
        self.name = name
        self.holdfast = Holdfast(running)
        self.holdfast(f"secrets enable -path={name} -version={version} kv")

    def __call__(self, line: str, code: int = 0, **more: str) -> str:
        """Run a `kv` command, and return both of its output streams without the line that names the target."""
        ended = self.holdfast.run("kv " + re.sub(r"\bM\b", self.name, line), **more)
        assert ended.code == code, (line, ended)
        return (ended.out + re.sub(r"(?m)^Target: .*\n", "", ended.err)).replace(self.name, "M")

    def load(self, document: dict[str, Any], flags: str = "", code: int = 0, **more: str) -> str:
        Path("in.json").write_text(json.dumps(document))
        return self(f"import {flags} M/app in.json", code, **more)

    def dump(self) -> Any:
        return self.holdfast.json(f"kv export {self.name}/app -")

    def versions(self, name: str) -> list[int]:
        versions = self.client.kv.get_metadata(f"app/{name}", mount=self.name).versions
        return [version.version for version in versions if not version.destroyed]

    def token(self, rules: dict[str, str], extra: str = "") -> dict[str, str]:
        policy = "".join(
            f'path "{self.name}/{path}" {{ capabilities = {json.dumps(allowed.split())} }}\n'
            for path, allowed in rules.items()
        )
        self.holdfast(f"policy write {self.name} -", stdin=policy + extra)
        return {"HOLDFAST_TOKEN": self.holdfast(f"token create -policy={self.name} -no-default-policy -field=token")}


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def client(running: Running) -> Iterator[Client]:
    with running.client() as client:
        yield client


def filled(running: Running, client: Client, version: int) -> Mount:
    mount = Mount(running, client, f"kv{os.urandom(4).hex()}", version)
    assert "Imported 3 secrets." in mount.load(SECRETS)
    return mount


@pytest.fixture
def kv(running: Running, client: Client) -> Mount:
    return filled(running, client, 2)


@pytest.fixture
def kv1(running: Running, client: Client) -> Mount:
    return filled(running, client, 1)


@pytest.fixture(params=[1, 2])
def any_kv(running: Running, client: Client, request: pytest.FixtureRequest) -> Mount:
    return filled(running, client, request.param)


def during_confirmation(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    monkeypatch.setattr(App, "confirm", lambda *_arguments, **_flags: action())


def environment(running: Running) -> dict[str, str]:
    return {
        "HOME": str(Path.cwd()),
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
    }


@pytest.mark.parametrize("file", ["out.json", "out.yaml"])
def test_export_is_private_and_imports_unchanged(any_kv: Mount, file: str) -> None:
    any_kv("put M/app outside=1")
    assert any_kv(f"export M/app {file}") == "Exported 3 secrets.\n"
    assert (json.loads if file.endswith("json") else yaml.safe_load)(Path(file).read_text()) == SECRETS
    assert Path(file).read_text().startswith("{") == file.endswith("json")
    assert stat.S_IMODE(Path(file).stat().st_mode) == 0o600
    assert any_kv(f"import M/app {file}") == "Imported 0 secrets; 3 unchanged.\n"


def test_export_reads_every_page(any_kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.client.cli.kv.folders.folder._PAGE_SIZE", 1)
    assert any_kv.dump() == SECRETS


def test_export_replaces_a_file_only_with_force(kv: Mount) -> None:
    Path("out.json").write_text("old")
    Path("out.json").chmod(0o644)
    Path("link.json").symlink_to("out.json")
    assert "-force" in kv("export M/app out.json", 1)
    assert "not a regular file" in kv("export -force M/app link.json", 1)
    assert "no secrets exist" in kv("export -force M/absent out.json", 2)
    assert Path("out.json").read_text() == "old"
    kv("export -force M/app out.json")
    assert stat.S_IMODE(Path("out.json").stat().st_mode) == 0o600


def test_empty_export_replaces_no_file(kv: Mount) -> None:
    kv("export M/app out.json")
    assert "Warning" not in kv("export -force M/app out.json")
    kv("delete -recursive M/app")
    assert "Warning" not in kv("export -force M/app new.json")
    assert "an empty document replaces out.json" in kv("export -force M/app out.json", 1)
    assert json.loads(Path("out.json").read_text()) == SECRETS


def test_export_names_exactly_the_secrets_that_aws_would_read_differently(kv: Mount) -> None:
    objects = [{key: value} for key in ("value", "value_base64", "other") for value in ("x", "eA==", '{"a":1}', 5)]
    objects.append({"value": "x", "other": "y"})
    texts = ["x", "eA==", *map(json.dumps, objects)]
    bodies = [*({"data": data} for data in objects), *({"text": text} for text in texts), {"binary": "eA=="}]
    for number, body in enumerate(bodies):
        kv.client.logical.write(f"{kv.name}/data/old/{number}", body)
    warned = re.findall(r"the only value of M/old/(\d+),", kv("export M/old out.json"))
    kv("import M/new out.json")

    def read_as_aws(path: str) -> object:
        stored = kv.client.logical.read(f"{kv.name}/data/{path}", {"details": True}).data
        with contextlib.suppress(KeyError, ValueError):
            return json.loads(stored["text"])
        return stored.get("text"), stored.get("binary")

    changed = {str(n) for n in range(len(bodies)) if read_as_aws(f"old/{n}") != read_as_aws(f"new/{n}")}
    assert changed
    assert set(warned) == changed


def test_export_omits_secrets_without_a_current_value(kv: Mount) -> None:
    kv("delete M/app/top")
    kv("destroy -versions=1 M/app/shop")
    kv("metadata put -max-versions=3 M/app/unwritten")
    assert kv("export M/app out.json") == "Exported 1 secret; 3 without a current value.\n"
    assert "version 1 is deleted or destroyed" in kv.load(SECRETS | {"unwritten": {}})
    assert kv.dump() == SECRETS | {"unwritten": {}}


def test_incomplete_export_names_denials_and_replaces_no_file(kv: Mount) -> None:
    token = kv.token({"*": "read list", "data/app/top": "deny", "metadata/app/shop/*": "deny"})
    output = kv("export M/app out.json", 2, **token)
    assert "M/app/top  FAILED: permission denied: read on M/data/app/top" in output
    assert "M/app/shop/  FAILED: permission denied: list on M/metadata/app/shop/" in output
    assert json.loads(Path("out.json").read_text()) == {"shop": SECRETS["shop"]}
    Path("out.json").write_text("complete")
    assert "was not replaced" in kv("export -force M/app out.json", 2, **token)
    assert Path("out.json").read_text() == "complete"
    assert sorted(path.name for path in Path.cwd().iterdir()) == ["in.json", "out.json"]


def test_request_that_needs_approval_is_reported_as_held(kv1: Mount) -> None:
    group = 'control_group = { factor "f" { identity { group_names = ["approvers"]\n approvals = 1 } } }'
    held = (("app/top", '["read", "delete"]'), ("app/shop/*", '["list"]'))
    rules = "".join(f'path "{kv1.name}/{path}" {{ capabilities = {allowed}\n {group} }}\n' for path, allowed in held)
    kv1.token({"*": "read list delete"}, rules)
    kv1.holdfast(f"auth enable -path={kv1.name} approle")
    role = f"auth/{kv1.name}/role/r"
    kv1.client.logical.write(role, {"policies": kv1.name, "role_id": "r"})
    secret_id = kv1.client.logical.write(f"{role}/secret-id").data["secret_id"]
    login = kv1.client.logical.write(f"auth/{kv1.name}/login", {"role_id": "r", "secret_id": secret_id})
    for line in ("export M/app out.json", "delete -recursive -permanent M/app"):
        output = kv1(line, 6, HOLDFAST_TOKEN=login.auth["client_token"])
        assert "M/app/top  HELD: request " in output
        assert "M/app/shop/  HELD: request " in output
    assert json.loads(Path("out.json").read_text()) == {"shop": SECRETS["shop"]}


def test_failed_export_leaves_no_file(kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_folder: Folder, _name: str) -> None:
        raise Unavailable("the cluster is down")

    monkeypatch.setattr(Folder, "read", fail)
    kv("export M/app out.json", 2)
    assert [path.name for path in Path.cwd().iterdir()] == ["in.json"]


def test_terminated_export_leaves_no_file(kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Folder, "walk", lambda *_: signal.raise_signal(signal.SIGTERM))
    previous = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        kv("export M/app out.json", -signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, previous)
    assert [path.name for path in Path.cwd().iterdir()] == ["in.json"]


def test_names_that_a_list_filter_hides_are_neither_shown_nor_deleted(kv: Mount) -> None:
    rule = f"""path "{kv.name}/metadata/*" {{
      capabilities = ["read", "list"]
      list_scan_response_keys_filter_path = "{kv.name}/shown/{{{{ .key }}}}"
    }}"""
    token = kv.token({"data/*": "read delete", "shown/top": "read"}, rule)
    for line in ("export M/app -", "delete -recursive M/app"):
        output = kv(line, **token)
        assert "shop" not in output
        assert "a list filter in the token's policies may hide secrets below M/app/" in output
    assert kv.dump().keys() == {"shop", "shop/db"}


def test_preview_shows_keys_and_values_only_on_request(kv: Mount) -> None:
    document = SECRETS | {"shop/db": {"password": "swordfish", "user": "u"}, "new": {"k": "v"}}
    assert kv.load(document, "-preview").splitlines() == [
        "M/app/shop/db  update +user ~password -port",
        "M/app/new  create +k",
        "Would import 2 secrets; 2 unchanged.",
    ]
    assert not re.search("hunter2|swordfish", kv.load(document, "-preview -format=json"))
    assert '~password="hunter2" -> "swordfish"' in kv.load(document, "-preview -show-values")
    assert kv.dump() == SECRETS


def test_import_skips_only_equal_values(kv: Mount) -> None:
    kv.load({"shop/db": {"port": 5432, "password": "hunter2"}})
    assert kv.versions("shop/db") == [1]
    for value in (1, True, 1.0, "1"):
        assert "Imported 1 secret" in kv.load({"top": {"a": value}})


def test_import_reads_standard_input_in_a_namespace(holdfast: Holdfast) -> None:
    holdfast("namespace create folders")
    holdfast("secrets enable -ns=folders -path=team/apps kv")
    holdfast("kv import -ns=folders team/apps -", stdin=yaml.safe_dump(SECRETS))
    assert yaml.safe_load(holdfast("kv export -ns=folders -format=yaml -mount=team/apps / -")) == SECRETS
    assert "Deleted 3 secrets" in holdfast("kv delete -ns=folders -recursive team/apps")


EXPORTED_BY_0_8 = {
    "json": '{\n  "file": {\n    "value_base64": "eA=="\n  },\n  "text": {\n    "value": "007"\n  }\n}\n',
    "yaml": "file:\n  value_base64: eA==\ntext:\n  value: '007'\n",
}


@pytest.mark.parametrize("file_format", EXPORTED_BY_0_8)
def test_released_document_imports_as_a_string_and_a_file(kv: Mount, file_format: str) -> None:
    kv("import M/old -", stdin=EXPORTED_BY_0_8[file_format])
    assert kv.client.logical.read(f"{kv.name}/data/old/file", {"details": True}).data["binary"] == "eA=="
    assert kv.client.logical.read(f"{kv.name}/data/old/text", {"details": True}).data["text"] == "007"


def test_import_into_an_api_path_warns(kv: Mount) -> None:
    assert "Unless that is a folder, use M/x." in kv("import -preview M/data/x in.json")
    assert "Warning" not in kv("import -preview M/x in.json")


@pytest.mark.parametrize("bad", [{"../escape": {"a": "1"}}, {"a/" * 600 + "a": {"a": "1"}}, {"empty": {}}])
def test_bad_document_changes_nothing(kv1: Mount, bad: dict[str, Any]) -> None:
    kv1.load({f"new{n}": {"a": "1"} for n in range(10)} | bad, code=1)
    assert kv1.dump() == SECRETS


def test_import_names_denied_secrets_and_writes_the_others(kv: Mount) -> None:
    token = kv.token({"*": "create read update", "data/app/top": "read"})
    output = kv.load({"top": {"a": "1"}, "new": {"a": "1"}}, code=2, **token)
    assert "M/app/top  FAILED: permission denied" in output
    assert kv.dump() == SECRETS | {"new": {"a": "1"}}


def test_import_keeps_changes_after_the_preview(any_kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = ("put M/app/top a=theirs", "put M/app/new a=theirs", "delete M/app/shop")
    during_confirmation(monkeypatch, lambda: [any_kv(line) for line in lines])
    output = any_kv.load({name: {"a": "ours"} for name in (*SECRETS, "new")}, "-overwrite", 2)
    assert output.count("changed after the preview") == 3
    assert any_kv.dump() == {"top": {"a": "theirs"}, "new": {"a": "theirs"}, "shop/db": {"a": "ours"}}


def test_import_sends_the_previewed_version_as_cas(kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    kv.client.logical.write(f"{kv.name}/config", {"cas_required": True})
    during_confirmation(monkeypatch, lambda: kv("put -cas=1 M/app/top a=007"))
    assert "Imported 1 secret; 1 failed" in kv.load({"top": {"a": "1"}, "shop": {"a": "1"}}, code=2)
    assert kv.dump() == SECRETS | {"shop": {"a": "1"}}


def test_import_rejects_a_file_that_changed_after_the_preview(kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("big.json").write_text(json.dumps({"top": {"a": "1" * 100_000}}))
    during_confirmation(monkeypatch, lambda: Path("big.json").write_text(json.dumps({"top": {"a": "2" * 100_000}})))
    assert "big.json changed after the preview" in kv("import M/app big.json", 1)
    assert kv.dump() == SECRETS


def test_interrupted_import_resumes(kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    document = {f"s{n:02}": {"a": "1"} for n in range(20)}
    put = Kv.put

    def interrupted(self: Kv, path: str, *arguments: Any, **flags: Any) -> None:
        put(self, path, *arguments, **flags)
        if path == "app/s03":
            raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Kv, "put", interrupted)
        assert "unfinished: run the command again" in kv.load(document, code=-2)
    kv.load(document)
    assert all(kv.versions(name) == [1] for name in document)


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize(("own", "mount", "stage"), [(2, 0, ""), (0, 1, ""), (1, 3, ""), (1, 0, "kept")])
def test_import_names_exactly_the_dropped_versions(kv: Mount, own: int, mount: int, stage: str) -> None:
    for value in "ab":
        kv(f"put M/app/top a={value}")
    if stage:
        first = kv.client.logical.read(f"{kv.name}/metadata/app/top", {"details": True}).data["versions"][0]
        kv.client.logical.write(f"{kv.name}/stages/app/top", {"stage": stage, "move_to": first["version_id"]})
    kv(f"metadata put -max-versions={own} M/app/top")
    kv.client.logical.write(f"{kv.name}/config", {"max_versions": mount})
    token = kv.token({"data/*": "read update", "metadata/*": "read", "config": "read"})
    refused = kv.load({"top": {"a": "new"}}, "-yes", 1, **token)
    assert "Add -prune" in refused
    assert kv.versions("top") == [1, 2, 3]
    kv.load({"top": {"a": "new"}}, "-prune")
    dropped = sorted({1, 2, 3} - set(kv.versions("top")))
    assert re.search(rf"drops versions? {', '.join(map(str, dropped))}\n", refused)


def test_unknown_retention_needs_prune(kv: Mount) -> None:
    token = kv.token({"data/*": "create read update", "metadata/*": "read"})
    assert "needs read on M/config" in kv.load({"top": {"a": "1"}}, code=1, **token)
    assert "may drop old versions" in kv.load({"top": {"a": "1"}}, "-prune", **token)


def test_version_1_is_overwritten_only_on_request(kv1: Mount) -> None:
    document = {"top": {"a": "1"}, "new": {"a": "1"}}
    assert "Add -overwrite" in kv1.load(document, "-yes", 2)
    assert kv1.dump() == SECRETS | {"new": {"a": "1"}}
    kv1.load(document, "-overwrite")
    assert kv1.dump() == SECRETS | document


def test_delete_is_reversible_and_undelete_takes_only_newer_deletions(kv: Mount) -> None:
    kv("put M/app outside=1")
    kv("delete M/app/top")
    assert "Would delete 2 secrets; 1 already deleted." in kv("delete -recursive -preview M/app")
    since = re.search(r"-since=[^`]+", kv("delete -recursive M/app"))[0]
    assert "Deleted 0 secrets; 3 already deleted." in kv("delete -recursive M/app")
    assert kv("get -field=outside M/app") == "1"
    assert "M/app/shop/db  undelete version 1, deleted at" in kv(f"undelete -recursive -preview {since} M/app")
    assert kv.dump() == {}
    assert "Undeleted 2 secrets" in kv(f"undelete -recursive {since} M/app")
    assert kv.dump().keys() == {"shop", "shop/db"}


@pytest.mark.parametrize("output", ["table", "json"])
@pytest.mark.parametrize(("ending", "code"), [(KeyboardInterrupt(), -2), (Unavailable("the cluster is down"), 2)])
def test_unfinished_deletion_prints_its_since(
    kv: Mount, monkeypatch: pytest.MonkeyPatch, ending: BaseException, code: int, output: str
) -> None:
    kv.load({f"s{n:02}": {"a": "1"} for n in range(20)})
    kv("delete M/app/top")
    before = kv.dump()
    read_details = Folder.read_details

    def end_after_some_deletions(*_arguments: object) -> None:
        def fail(_folder: Folder, name: str) -> dict[str, Any]:
            if name == "s10" or failed:
                failed.append(name)
                raise ending
            return read_details(_folder, name)

        patch.setattr(Folder, "read_details", fail)

    failed: list[str] = []
    with monkeypatch.context() as patch:
        during_confirmation(patch, end_after_some_deletions)
        printed = kv(f"delete -recursive -format={output} M/app", code)
    assert 0 < len(kv.dump()) < len(before)
    since = re.search(r'(?:-since=|"since": ")([^`"]+)', printed)[1]
    kv(f"undelete -recursive -since={since} M/app")
    assert kv.dump() == before


TERMINATING = """
import os, signal, sys
from holdfast.client.api import Kv
from holdfast.client.cli.main import main

delete = Kv.delete

def delete_and_terminate(self, path, *versions, **flags):
    delete(self, path, *versions, **flags)
    if path == "app/top":
        os.kill(os.getpid(), signal.SIGTERM)

Kv.delete = delete_and_terminate
main()
"""


def test_terminated_deletion_prints_its_since(kv: Mount, running: Running) -> None:
    command = [sys.executable, "-c", TERMINATING, "kv", "delete", "-recursive", f"{kv.name}/app"]
    ended = subprocess.run(command, env=environment(running), capture_output=True, text=True, check=False, timeout=120)
    assert ended.returncode == -signal.SIGTERM
    kv(f"undelete -recursive {re.search(r'-since=[^`]+', ended.stdout)[0]} M/app")
    assert kv.dump() == SECRETS


def test_previews_prompts_summaries_and_the_hint_name_the_target(
    running: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    holdfast = Holdfast(running, tmp_path, HOLDFAST_ADDR="", HOLDFAST_CACERT="", HOLDFAST_TOKEN="")
    holdfast(f"context set prod -address={','.join(running.cluster.addresses)} -ca-cert={running.cluster.ca_file}")
    holdfast(f"login -context=prod {running.token}")
    holdfast("namespace create -context=prod named")
    flags = "-context=prod -namespace=named"
    holdfast(f"secrets enable {flags} -path=apps kv")
    Path("in.json").write_text(json.dumps(SECRETS))

    def run(line: str, code: int = 0, stdin: str = "") -> str:
        ended = holdfast.run(f"kv {line} {flags}", stdin=stdin)
        assert ended.code == code, ended
        assert ended.err.count("Target: context prod, namespace named\n") == 1, ended
        assert "Target" not in ended.out
        return ended.out

    for line in ("import -preview apps in.json", "import apps in.json", "export apps -", "export apps out.json"):
        run(line)
    run("delete -recursive -preview -format=json apps")
    hint = re.search("`holdfast (.*)`", run("delete -recursive apps"))[1]
    assert "Undeleted 3 secrets" in holdfast(f"{hint} apps")
    run("undelete -recursive -since=1h apps")
    run("copy -recursive apps/shop apps/copied")
    run("move -recursive -preview apps/shop apps/moved")
    run(f"restore -recursive -preview -at={datetime.now(UTC).isoformat()} apps")
    run("destroy -recursive apps", 1)
    monkeypatch.setattr(App, "interactive", True)
    run("destroy -recursive apps", 1, stdin="no\n")


def test_undelete_leaves_destroyed_and_scheduled_versions(kv: Mount) -> None:
    since = datetime.now(UTC).isoformat()
    kv("metadata put -delete-version-after=1h M/app/top")
    kv("put M/app/top a=1")
    kv("delete M/app/shop")
    kv("destroy -versions=1 M/app/shop")
    assert "Undeleted 0 secrets; 3 left" in kv(f"undelete -recursive -since={since} M/app")


def test_delete_names_denied_secrets(kv: Mount) -> None:
    token = kv.token({"metadata/*": "read list", "data/app/shop*": "delete"})
    assert "M/app/top  FAILED: permission denied: delete on" in kv("delete -recursive M/app", 2, **token)
    assert kv.dump().keys() == {"top"}


MAY_ASK = 'path "sys/capabilities-self" { capabilities = ["update"] }'
with_and_without_capabilities = pytest.mark.parametrize("extra", [MAY_ASK, ""], ids=["may_ask", "may_not_ask"])


@with_and_without_capabilities
@pytest.mark.parametrize("delete", ["deny", "update"])
@pytest.mark.parametrize("data", ["deny", "read", "delete"])
def test_recursive_deletion_needs_either_route(kv: Mount, data: str, delete: str, extra: str) -> None:
    token = kv.token({"metadata/*": "read list", "data/*": data, "delete/*": delete}, extra)
    code = 0 if data == "delete" or delete == "update" else 2
    kv("delete -recursive M/app", code, **token)
    assert kv.dump() == (SECRETS if code else {})


@with_and_without_capabilities
@pytest.mark.parametrize(
    ("path", "capability", "kept"),
    [("app/top", "deny", {"top"}), ("app/shop/*", "read", {"shop/db"}), ("app/*", "deny", set(SECRETS))],
)
def test_narrower_rule_on_data_protects_a_secret(
    kv: Mount, path: str, capability: str, kept: set[str], extra: str
) -> None:
    token = kv.token({"*": "read list update delete", f"data/{path}": capability}, extra)
    preview = kv("delete -recursive -preview M/app", 2 if extra else 0, **token)
    assert set(re.findall(r"M/app/(\S+)  FAILED", preview)) == (kept if extra else set())
    for _ in range(2):  # the second run finds only protected secrets
        kv("delete -recursive M/app", 2, **token)
        assert kv.dump().keys() == kept
    assert "permission-check" not in kv("list M/app") + kv("list M/")


@pytest.mark.parametrize(("data", "extra"), [("delete", MAY_ASK), ("read", MAY_ASK), ("read", "")])
def test_deletion_keeps_a_version_written_just_before_its_request(
    kv: Mount, monkeypatch: pytest.MonkeyPatch, data: str, extra: str
) -> None:
    token = kv.token({"metadata/*": "read list", "data/*": data, "delete/*": "update"}, extra)
    delete = Kv.delete

    def write_and_delete(self: Kv, path: str, *versions: Any, **flags: Any) -> None:
        kv.client.kv.put(path, {"a": "theirs"}, mount=kv.name)
        delete(self, path, *versions, **flags)

    monkeypatch.setattr(Kv, "delete", write_and_delete)
    output = kv("delete -recursive M/app", **token)
    assert "M/app/top  delete version 1" in output
    assert "-since=" in output
    assert kv.dump() == {name: {"a": "theirs"} for name in SECRETS}


@pytest.mark.parametrize("verb", ["delete", "destroy"])
def test_deletion_keeps_changes_after_the_preview(kv: Mount, verb: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def change() -> None:
        kv.client.kv.delete_metadata("app/shop", mount=kv.name)
        kv("put M/app/shop a=theirs")
        kv("put M/app/top a=theirs")

    during_confirmation(monkeypatch, change)
    assert kv(f"{verb} -recursive -permanent M/app", 2).count("changed after the preview") == 2
    assert kv.dump() == {"shop": {"a": "theirs"}, "top": {"a": "theirs"}}


def test_destroy_needs_its_own_confirmation(kv: Mount) -> None:
    kv("put M/app/top a=1")
    assert "Add -permanent" in kv("destroy -recursive -yes M/app", 1)
    assert kv.versions("top") == [1, 2]
    assert "M/app/top  destroy versions 1, 2" in kv("destroy -recursive -permanent M/app")
    assert not any(map(kv.versions, SECRETS))


@pytest.mark.exhaustive
def test_destroy_takes_more_versions_than_one_request(kv: Mount) -> None:
    kv("metadata put -max-versions=2000 M/app/top")
    for number in range(1000):
        kv.client.kv.put("app/top", {"a": number}, mount=kv.name)
    kv("destroy -recursive -permanent M/app")
    assert not kv.versions("top")


def test_version_1_deletion_needs_its_own_confirmation(kv1: Mount) -> None:
    assert "Add -permanent" in kv1("delete -recursive -yes M/app", 1)
    assert "has no versions" in kv1("undelete -recursive -since=1h M/app", 1)
    assert kv1.dump() == SECRETS
    assert "Permanently deleted 3 secrets" in kv1("delete -recursive -permanent M/app")
    kv1("list M/app", 2)


def test_terminal_shows_the_plan_and_asks(kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(App, "interactive", True)
    assert "M/app/top  update ~a" in kv.load({"top": {"a": "1"}}, code=1, stdin="no\n")
    assert "M/app/top  delete version 1" in kv("delete -recursive M/app", 1, stdin="no\n")
    assert kv.dump() == SECRETS
    assert "This permanently destroys 3 secrets below M/app/." in kv("destroy -recursive M/app", stdin="yes\n")
    assert kv.dump() == {}


def test_misused_flags_change_nothing(kv: Mount, running: Running) -> None:
    assert "needs -recursive" in kv("delete -preview M/app/top", 1)
    assert "needs -recursive" in kv("destroy -preview -versions=1 M/app/top", 1)
    assert "Omit either" in kv("delete -recursive -versions=1 M/app", 1)
    assert "since when" in kv("undelete -recursive M/app", 1)
    assert "does not support" in kv("delete -recursive -output-curl-string M/app", 1)
    assert "not a KV mount" in kv("delete -recursive -preview cubbyhole", 1)
    variables = {"VAULT_ADDR": f"https://{running.cluster.addresses[0]}"}
    as_vault = run_as_vault(variables, Path.cwd(), "kv", "delete", "-recursive", f"{kv.name}/app")
    assert (as_vault.code, "has no -recursive" in as_vault.err) == (1, True)
    assert kv.dump() == SECRETS


def test_export_as_vault_warns_that_it_ignores_the_agent(kv: Mount, running: Running) -> None:
    address = f"https://{running.cluster.addresses[0]}"
    variables = {"VAULT_ADDR": address, "VAULT_CACERT": str(running.cluster.ca_file), "VAULT_TOKEN": running.token}
    variables["VAULT_AGENT_ADDR"] = f"unix://{Path.cwd()}/agent"
    ended = run_as_vault(variables, Path.cwd(), "kv", "export", f"{kv.name}/app", "-")
    assert (ended.code, ended.json) == (0, SECRETS)
    assert ended.err.count(f"ignores VAULT_AGENT_ADDR, and goes to {address}") == 1


def test_file_in_an_unknown_home_is_an_error(kv: Mount) -> None:
    for line in ("import M/app {}", "export M/app {}", "put -binary={} M/app/top"):
        assert "No such file" in kv(line.format("~no-such-user/file.json"), 1)


def test_progress_is_shown(kv: Mount, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = iter(range(0, 10**6, 60))
    monkeypatch.setattr(ProgressLine, "__init__", partialmethod(ProgressLine.__init__, lambda: next(clock)))
    assert "Exported 3 of 3 secrets" in kv("export M/app out.json")
    assert "Imported 3 of 3 secrets" in kv("import M/copy out.json")
    assert "Deleted 3 of 3 secrets" in kv("delete -recursive M/copy")


def test_binary_file_goes_in_and_out_unchanged(any_kv: Mount) -> None:
    for content in (b"", CONTENT, os.urandom(BINARY_BYTES_MAX)):
        Path("in.p12").write_bytes(content)
        any_kv("put -binary=in.p12 M/app/store")
        any_kv("get -binary=out.p12 -force M/app/store")
        assert Path("out.p12").read_bytes() == content
    assert stat.S_IMODE(Path("out.p12").stat().st_mode) == 0o600


def test_binary_file_is_stored_as_for_aws(kv: Mount) -> None:
    encoded = base64.b64encode(CONTENT).decode()
    Path("in.p12").write_bytes(CONTENT)
    kv("put -binary=in.p12 M/app/ours")
    assert kv.client.logical.read(f"{kv.name}/data/app/ours", {"details": True}).data["binary"] == encoded
    kv.client.logical.write(f"{kv.name}/data/app/theirs", {"binary": encoded})
    kv("get -binary=out.p12 M/app/theirs")
    assert Path("out.p12").read_bytes() == CONTENT
    assert kv.dump() == SECRETS | {"ours": {"value_base64": encoded}, "theirs": {"value_base64": encoded}}


def test_binary_errors_write_nothing(kv: Mount) -> None:
    Path("large").write_bytes(bytes(BINARY_BYTES_MAX + 1))
    assert "larger than 767 KiB" in kv("put -binary=large M/app/top", 1)
    assert "Omit the other data" in kv("put -binary=in.json M/app/top a=1", 1)
    assert "not a binary file" in kv("get -binary=out M/app/top", 2)
    kv("put -binary=- M/app/top", stdin="text\r\n")
    assert "-force" in kv("get -binary=large M/app/top", 1)
    kv("delete M/app/top")
    assert "is deleted; restore it with" in kv("get -binary=out M/app/top", 2)
    assert not Path("out").exists()


def test_agent_and_pipe_deliver_a_binary_file_unchanged(kv: Mount, running: Running) -> None:
    Path("in.p12").write_bytes(CONTENT)
    kv("put -binary=in.p12 M/store")
    template = f'{{{{ with secret "{kv.name}/store" }}}}{{{{ .Data.data.value_base64 | base64Decode }}}}{{{{ end }}}}'
    Path("agent.json").write_text(json.dumps({"template": [{"contents": template, "destination": "out.p12"}]}))
    options: dict[str, Any] = {"env": environment(running), "check": True, "timeout": 120}
    subprocess.run([COMMAND, "agent", "-config=agent.json", "-exit-after-auth"], **options)
    assert Path("out.p12").read_bytes() == CONTENT
    assert (
        subprocess.check_output([COMMAND, "kv", "get", "-binary=-", f"{kv.name}/store"], env=options["env"]) == CONTENT
    )


PEAK = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=subprocess.DEVNULL)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""
"""Prints a command's peak memory in KiB. A direct child would inherit the peak of the test's process."""


@pytest.mark.exhaustive
@pytest.mark.timeout(1200)
def test_10_000_secrets_need_bounded_memory() -> None:
    """The values have 80 MB, so a command that kept them would exceed the limit."""
    with Path("in.json").open("w") as file:
        entries = (Entry(f"f{n // 100:02}/s{n:04}", {"k": f"{n:08}" * 1000}) for n in range(10_000))
        file.writelines(format_document(entries, "json"))
    with running_cluster(1) as running:

        def measure(line: str) -> int:
            start = datetime.now(UTC)
            command = [sys.executable, "-c", PEAK, COMMAND, "kv", *line.split()]
            peak_mib = int(subprocess.check_output(command, env=environment(running))) // 1024
            print(f"{line}: {peak_mib} MiB, {datetime.now(UTC) - start}")
            return peak_mib

        limit_mib = measure("put secret/small a=1") + 64
        assert measure("import secret/big in.json") < limit_mib
        assert measure("delete -recursive secret/big") < limit_mib
        assert measure("undelete -recursive -since=1h secret/big") < limit_mib
        assert measure("export secret/big out.json") < limit_mib
    assert Path("out.json").read_bytes() == Path("in.json").read_bytes()
