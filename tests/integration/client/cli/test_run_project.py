"""`holdfast run -e` gives a program all layers of an environment, or does not run it."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running
from support.projects import APPROVAL, Shop, open_shop

from holdfast.client import Client
from holdfast.client.calls.call import Call
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.cli.project.layers import is_lost_layer, naming_layer
from holdfast.client.system import programs
from holdfast.proto.errors import NamespaceLocked


@pytest.fixture
def shop(running: Running, tmp_path: Path) -> Iterator[Shop]:
    with open_shop(running, tmp_path) as project:
        yield project


class _Started(Exception):
    """Takes the place of the program, which would replace the test's process."""


@pytest.fixture(autouse=True)
def _no_exec(monkeypatch: pytest.MonkeyPatch) -> None:
    def start(_command: Sequence[str], environment: Mapping[str, str]) -> None:
        raise _Started(environment)

    monkeypatch.setattr(programs, "replace_process", start)


def variables(holdfast: Holdfast, flags: str, **environment: str) -> dict[str, str]:
    with pytest.raises(_Started) as started:
        holdfast(f"run {flags} -- program", **environment)
    return {name: value for name, value in started.value.args[0].items() if not name.startswith("HOLDFAST_")}


def test_three_layers_make_one_call_and_last_value_wins(
    running: Running, holdfast: Holdfast, shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.client.logical.write(f"sys/mounts/{shop.name}", {"type": "kv", "options": {"version": "2"}})
    shop.client.kv.put("prod", {"DB": "prod-db", "api-key": 7}, mount=shop.name)
    shop.describe(prod=f"common live {shop.name}/prod")
    methods = []
    run = Client._run

    def count(client: Client, call: Call[Any], *arguments: Any) -> Any:
        methods.append(call.method.rpartition("/")[2])
        return run(client, call, *arguments)

    monkeypatch.setattr(Client, "_run", count)
    found = variables(holdfast, "-e prod", DB="inherited", HOLDFAST_ADDR=running.cluster.addresses[0])
    assert found == {"LOG": "warn", "DB": "prod-db", "TF_VAR_region": "eu", "api_key": "7"}
    assert methods == ["BatchGet"]


def test_flags_override_environment(holdfast: Holdfast, shop: Shop) -> None:
    found = variables(holdfast, f"-e=prod -secret={shop.path('staging')} -env=LOG={shop.path('common')}#LOG")
    assert (found["DB"], found["LOG"]) == ("staging-db", "info")
    assert "Give -e once" in holdfast("run -e staging -e prod -- program", code=1)
    assert "use -e" in holdfast("run -env=prod -- program", code=1)
    assert "has no environment 'production'" in holdfast("run -e production -- program", code=1)


def test_layers_may_be_in_any_kv_mount_but_in_no_other_engine(holdfast: Holdfast, shop: Shop) -> None:
    for version in "12":
        mount = f"{shop.name}/v{version}"
        shop.client.logical.write(f"sys/mounts/{mount}", {"type": "kv", "options": {"version": version}})
        holdfast(f"kv put {mount}/app V{version}=yes")
    shop.describe(prod=f"{shop.name}/v1/app {shop.name}/v2/app", token="common auth/token/lookup-self")
    assert variables(holdfast, "-e prod") == {"V1": "yes", "V2": "yes"}
    assert "is not a KV mount" in holdfast("run -e token -- program", code=1)


def test_layer_cannot_redirect_program_unless_command_line_allows_it(holdfast: Holdfast, shop: Shop) -> None:
    shop.put("prod", {"NODE_OPTIONS": "--no-warnings"})
    assert "cannot set NODE_OPTIONS" in holdfast("run -e prod -- program", code=1)
    allowed = variables(holdfast, f"-e prod -env=NODE_OPTIONS={shop.path('prod')}#NODE_OPTIONS")
    assert allowed["NODE_OPTIONS"] == "--no-warnings"


def test_locked_namespace_is_no_lost_layer() -> None:
    with pytest.raises(NamespaceLocked) as raised, naming_layer(SecretLocation("secret", "prod")):
        raise NamespaceLocked("the namespace is locked.")
    assert not is_lost_layer(raised.value)


LOSSES: dict[str, Callable[[Shop], None]] = {
    "missing": lambda shop: shop.client.kv.delete_metadata(f"{shop.name}/prod"),
    "deleted": lambda shop: shop.client.kv.delete(f"{shop.name}/prod"),
    "denied": lambda shop: shop.set_policy({"data/prod": 'capabilities = ["deny"]'}),
    "held": lambda shop: shop.set_policy({"data/prod": f'capabilities = ["read"]\n{APPROVAL}'}),
}


@pytest.mark.parametrize("loss", LOSSES)
def test_lost_layer_stops_running_program_and_next_start(
    running: Running, holdfast: Holdfast, shop: Shop, loss: str
) -> None:
    token = shop.log_in()
    settings = {
        "HOME": os.curdir,
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": token,
    }
    program = "import json, os, sys; print(json.dumps(os.environ['DB']), flush=True); sys.stdin.read()"
    line = [sys.executable, "-m", "holdfast.client.cli.main", "run", "-e", "prod", "-on-change=restart", "--"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [*line, sys.executable, "-c", program], env=os.environ | settings, stdin=pipe, stdout=pipe, stderr=pipe
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert json.loads(process.stdout.readline()) == "prod-db"
        shop.put("prod", {"DB": "rotated"})
        assert json.loads(process.stdout.readline()) == "rotated"
        LOSSES[loss](shop)
        assert process.wait(60) > 0
        assert process.stdout.read() == b""  # it never ran with common-db
        assert shop.path("prod") in process.stderr.read().decode()
    again = holdfast.run("run -e prod -- program", HOLDFAST_TOKEN=token)
    assert (again.code, shop.path("prod") in again.err) == (process.returncode, True)
