"""Ten years of the commands in docs/operations/ca-rotation.md, by an operator who acts only on `attention`."""

import re
import shlex
from pathlib import Path

import pytest
from cryptography import x509
from support.ca_histories.material import DAY_S
from support.ca_histories.verifiers import VALID, verify
from support.manual.logins import ADMINISTRATOR
from support.node.attention import attention_items
from support.node.pki import crl, empty_pki, parsed

PAGE = (Path(__file__).resolve().parents[4] / "docs/operations/ca-rotation.md").read_text()


async def log_in(node):
    """Return a new token with the administrator's policy, because years pass between the steps."""
    await node.ask("update", "sys/policies/acl/admin", {"policy": ADMINISTRATOR["admin"]})
    return await node.token_by("auth/token/create", {"policies": ["admin"], "ttl": "1h"})


class Operator:
    def __init__(self, online, offline):
        self.nodes = {"pki": online, "offline": offline}
        self.files = {}
        self.done = []

    async def follow(self, heading, issuer=""):
        self.done.append(heading)
        self.nodes["offline"].time = self.nodes["pki"].time
        block = re.search(rf"## {heading}\n.*?```sh\n(.*?)```", PAGE, re.DOTALL)[1]
        block = block.replace("$MONTH", f"{self.nodes['pki'].runtime.now():%Y-%m}").replace("$ISSUER", issuer)
        for line in block.splitlines():
            pattern = r"holdfast (write|delete) (?:-field=(\w+) )?(\S+)(.*?)(?: > (\S+))?"
            verb, field, path, arguments, output = re.fullmatch(pattern, line).groups()
            pairs = (argument.split("=", 1) for argument in shlex.split(arguments))
            data = {name: self.files[value[1:]] if value.startswith("@") else value for name, value in pairs}
            node = self.nodes[path.partition("/")[0]]
            response = await node.ask(verb.replace("write", "update"), path, data, token=await log_in(node))
            if output:
                self.files[output] = response[field]


@pytest.mark.parametrize("interval_days", [29, pytest.param(1, marks=pytest.mark.exhaustive)])
async def test_no_client_sees_an_invalid_chain_in_ten_years(interval_days):
    node = await empty_pki()
    await node.ask("delete", "pki/roles/r")
    offline = await empty_pki()
    await offline.ask("update", "sys/mounts/offline", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
    operator = Operator(node, offline)
    await operator.follow("Set up")
    await operator.follow("Replace the intermediate")
    prompt_client = {operator.files["root.crt"]}
    late_client = set(prompt_client)
    leaves = []
    for _ in range(3653 // interval_days + 1):
        leaves.append(await node.ask("update", "pki/issue/web", {"common_name": "www.example.com"}))
        for item in await attention_items(node):
            if item["kind"] == "pki_role":
                assert item["reason"] == "expiring"
                await operator.follow("Replace the intermediate")
            elif "last fifth" in item["detail"]:
                await operator.follow("Replace the root")
                prompt_client.add(operator.files["root.crt"])
            elif item["reason"] == "expired":
                await operator.follow("Delete an expired issuer", item["path"])
            elif (await node.ask("read", item["path"]))["certificate"].strip() in late_client:
                late_client |= prompt_client
        node.time += interval_days * DAY_S
        leaves = [leaf for leaf in leaves if leaf["expiration"] > node.time]
        for leaf in (leaves[0], leaves[-1]):
            (point,) = parsed(leaf).extensions.get_extension_for_class(x509.CRLDistributionPoints).value
            current = await crl(node, point.full_name[0].value.partition("/v1/pki/")[2])
            for roots in (prompt_client, late_client):
                assert verify(leaf["certificate"], roots, node.time, leaf["ca_chain"], [current]) == VALID
    assert operator.done.count("Replace the root") == 2
    assert operator.done.count("Replace the intermediate") >= 11
    assert operator.done.count("Delete an expired issuer") >= 11
