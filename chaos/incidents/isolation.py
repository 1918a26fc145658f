"""Shared steps and measures for replaying the network isolation incident at Tesla (November 2022).

In the incident, a network configuration update cut applications off from their secrets. Here, a Holdfast network rule
stands for that update: it allows the nodes' network, where the administrators work, but not the applications' network.
DNS changes affect the applications' lookups of nodes.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holdfast.chaos.checkers.contract import Checker, Evidence, Measure, Verdict
from holdfast.chaos.checkers.final_state import EverythingAudited, Recovers, ReplicasAgree
from holdfast.chaos.history import Entry
from holdfast.chaos.incident_timeline import Finder, Moment, step
from holdfast.chaos.incidents.health import MONITORING
from holdfast.chaos.incidents.operator_steps import PEOPLE, RUNBOOK_STEPS, operator_step
from holdfast.chaos.nemesis.contract import Fault, FaultError
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.world import AUDIT_FILES, World
from holdfast.client.cli.operator.keys import decode_token

MINUTE_S = 60.0
RULE = "private-endpoint"
MACHINE = "node-1"
"""The node from whose address administrators run commands."""

REQUESTS = frozenset({"audited"})
APPLICATIONS = Audited(clients=3, rate=6.0)
REASON = "the network update cut the applications off"


def holdfast(world: World, *arguments: str) -> Any:
    """Run a `holdfast` command from a node's address and return its JSON output. Raises FaultError."""
    node = world.cluster.nodes[MACHINE]
    environment = {
        **os.environ,
        "HOLDFAST_ADDR": ",".join(other.api_address for other in world.cluster.nodes.values()),
        "HOLDFAST_CACERT": str(world.cluster.certs_dir / "ca.crt"),
        "HOLDFAST_TOKEN": world.cluster.token,
    }
    command = [*node.place, sys.executable, "-m", "holdfast.client.cli.main", *arguments, "-format=json"]
    result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60, env=environment)
    if result.returncode != 0:
        raise FaultError(f"holdfast {' '.join(arguments[:2])} failed: {result.stderr.strip()[:300]}")
    return json.loads(result.stdout) if result.stdout.strip() else {}


def nodes_only(world: World) -> list[str]:
    """Return the nodes' addresses as `-cidr` flags for `network-rule write`."""
    return [f"-cidr={_host(node.api_bind)}/32" for node in world.cluster.nodes.values()]


def writes_rule(who: str, does: str, path: str, *, enforced: bool) -> Fault:
    """Return a scenario step that writes a network rule which allows only the nodes' addresses on `path`.

    who, does: the operator and the action, which together name the step.
    enforced: enforce the rule immediately instead of staging it.
    """

    def write(world: World) -> Mapping[str, Any]:
        flags = ["-enforce", "-force"] if enforced else []
        holdfast(world, "network-rule", "write", RULE, f"-path={path}", *nodes_only(world), *flags)
        return {"said": "enforced" if enforced else "staged"}

    return operator_step(who, does, write, needs=["netns"])


def reads_report(who: str) -> Fault:
    """Return a step that runs `network-rule report` and sums the results of all nodes."""

    def read(world: World) -> Mapping[str, Any]:
        rejected: dict[str, int] = {}
        for node in holdfast(world, "network-rule", "report")["nodes"]:
            for rule in node["rules"]:
                for network, count in rule["networks"].items():
                    rejected[network] = rejected.get(network, 0) + count
        if not rejected:
            raise FaultError("the staged rule's report lists no rejected clients")
        networks = ", ".join(f"{network} ({count} requests)" for network, count in sorted(rejected.items()))
        return {"said": f"the rule would reject {networks}"}

    return operator_step(who, "reads which requests the staged rule would reject", read, needs=["netns"])


def promotes(who: str) -> Fault:
    """Return a step that enforces the report-only network rule, although its report shows blocked clients."""

    def promote(world: World) -> Mapping[str, Any]:
        holdfast(world, "network-rule", "promote", RULE, "-force")
        return {"said": "enforced, with -force"}

    return operator_step(who, "promotes the rule anyway", promote, needs=["netns"])


def removes(who: str, does: str) -> Fault:
    """Return a scenario step that removes the network rule, from an address that the rule allows.

    who, does: the operator and the action, which together name the step.
    """

    def remove(world: World) -> Mapping[str, Any]:
        holdfast(world, "network-rule", "remove", RULE, "-yes", "-force")
        return {"said": "all clients are allowed"}

    return operator_step(who, does, remove, needs=["netns"])


def break_glass() -> Fault:
    """Return a step in which share holders generate a root token and open break-glass access from a blocked address."""

    def open_access(world: World) -> Mapping[str, Any]:
        with world.cluster.client(token="", timeout_s=20.0) as client:
            begun = client.keys.root_init()
            status = begun
            for share in list(world.cluster.shares)[: status.required]:
                status = client.keys.root_update(share, begun.nonce)
            client.token = decode_token(status.encoded_token, begun.otp)
            opened = client.logical.write("sys/network-rules/break-glass", {"reason": REASON, "duration": "10m"}).data
        return {"said": f"open until {(opened or {}).get('until')}"}

    return operator_step("share holders 1, 2 and 3", "generate a root token and open break-glass access", open_access)


def fixes_rule(who: str) -> Fault:
    """Return a step that allows the applications' network in the rule and then closes break-glass access.

    The step runs from the applications' network, while break-glass access is open.
    """

    def repair(world: World) -> Mapping[str, Any]:
        cidrs = [*(f"{_host(node.api_bind)}/32" for node in world.cluster.nodes.values()), "10.77.0.0/24"]
        with world.cluster.client(timeout_s=20.0) as client:
            client.logical.write(
                f"sys/network-rules/rule/{RULE}", {"path": "", "cidrs": ",".join(cidrs), "mode": "enforced"}
            )
            client.logical.delete("sys/network-rules/break-glass")
        return {"said": "the applications' network is allowed too; access is closed"}

    return operator_step(who, "fixes the rule and ends break-glass access", repair)


def alarm(text: str, *, after: Finder) -> Finder:
    """Return a function that finds the first health check alarm after `after` in a run's history.

    `text` may include the alarm's reason as {why}.
    """

    def find(entries: Sequence[Entry]) -> Moment | None:
        began = after(entries)
        if began is None or began.time_ns is None:
            return None
        for entry in entries:
            if entry.process == MONITORING and entry.time_ns >= began.time_ns:
                return Moment(text.format(why=entry.details["why"]), entry.time_ns)
        return None

    return find


def outages(entries: Sequence[Entry]) -> list[tuple[int, int]]:
    """Return the applications' outages as (start, end) in ns, from the first failed request to the next success."""
    spans: list[tuple[int, int]] = []
    since: int | None = None
    for entry in entries:
        if entry.f not in REQUESTS or entry.op is None:
            continue
        if entry.type == "ok" and since is not None:
            spans.append((since, entry.time_ns))
            since = None
        elif entry.type != "ok" and since is None:
            since = entry.time_ns
    return spans


def longest_outage_s(entries: Sequence[Entry]) -> float:
    """Return the duration of the longest application outage, in real seconds."""
    return round(max((end - begin for begin, end in outages(entries)), default=0) / 1e9, 2)


def total_outage_s(entries: Sequence[Entry]) -> float:
    """Return the total duration of application outages, in real seconds."""
    return round(sum(end - begin for begin, end in outages(entries)) / 1e9, 2)


@dataclass(frozen=True)
class BreakGlassUsers:
    """Reports who opened break-glass access, according to the audit logs."""

    name: str = "break_glass_used_by"

    def measure(self, entries: Sequence[Entry], evidence: Evidence) -> float | int | str | None:  # noqa: ARG002
        users = {
            f"{line.get('auth', {}).get('display_name') or 'unknown'} from {_address(line)}"
            for line in _audited(evidence)
            if line.get("type") == "response"
            and line.get("request", {}).get("path") == "sys/network-rules/break-glass"
            and line["request"].get("operation") == "update"
            and not line.get("error")
        }
        reasons = {line["data"]["reason"] for line in _audited(evidence) if line.get("event") == "break_glass_open"}
        return f"{', '.join(sorted(users))}: {', '.join(sorted(reasons))}" if users else "nobody"


@dataclass(frozen=True)
class BreakGlassAudited:
    """Checks that the audit logs record the opening of break-glass access, with its reason, and its closing."""

    name: str = "break-glass-audited"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        events = [line for line in _audited(evidence) if "break_glass" in str(line.get("event", ""))]
        opened = [line for line in events if line["event"] == "break_glass_open" and line["data"]["reason"] == REASON]
        ended = [line for line in events if line["event"] == "break_glass_ended"]
        ok = bool(opened) and bool(ended)
        return Verdict(self.name, ok, f"opened in {len(opened)} logs, ended in {len(ended)}")


def _audited(evidence: Evidence) -> Iterator[Mapping[str, Any]]:
    for file in map(Path, evidence.facts.get(AUDIT_FILES, ())):
        if file.exists():
            for line in file.read_text().splitlines():
                yield json.loads(line)


def _address(line: Mapping[str, Any]) -> str:
    return _host(str(line["request"].get("remote_address", "")))


def _host(address: str) -> str:
    return address.rpartition(":")[0] or address


INVARIANTS: Sequence[Checker] = (EverythingAudited(), ReplicasAgree(), Recovers(within_s=15))

MEASURES: Sequence[Measure] = (RUNBOOK_STEPS, PEOPLE, BreakGlassUsers())

PROMOTED = promotes("network team")
CUT_OFF: Finder = step(PROMOTED.name)
