"""The HTTP routes with their parameters, and the metrics with their labels, as running nodes show them.

Run as a script, it prints those of the installed build, for `tests/released/api-COMMIT.txt`.

Vault's routes come from the node's OpenAPI document, with every engine and auth method mounted. The APIs of AWS and
Azure have no such document: their operations are probed, and their parameters are the vendors'.
"""

import re
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from botocore import xform_name
from botocore.exceptions import ClientError
from prometheus_client.parser import text_string_to_metric_families
from support.processes.http_node import Node
from support.processes.running import eventually
from support.released.breaks import Missing

Entries = Iterator[tuple[str, Iterable[str]]]

AZURE = {
    **{
        path.replace("KIND", kind): verbs
        for kind in ("secrets", "keys", "certificates")
        for path, verbs in {
            "KIND": "GET",
            "KIND/restore": "POST",
            "KIND/{}": "GET PUT DELETE",
            "KIND/{}/{}": "GET PATCH",
            "KIND/{}/versions": "GET",
            "KIND/{}/backup": "POST",
            "KIND/{}/create": "POST",
            "deletedKIND": "GET",
            "deletedKIND/{}": "GET DELETE",
            "deletedKIND/{}/recover": "POST",
        }.items()
    },
    **{f"keys/{{}}/{{}}/{use}": "POST" for use in ("encrypt", "decrypt", "sign", "verify", "wrapkey", "unwrapkey")},
    "keys/{}/rotate": "POST",
    "keys/{}/rotationpolicy": "GET PUT",
    "rng": "POST",
    "certificates/{}/import": "POST",
    "certificates/{}/policy": "GET PATCH",
    "certificates/{}/pending": "GET PATCH DELETE",
    "certificates/{}/pending/merge": "POST",
    "certificates/contacts": "GET PUT DELETE",
    "certificates/issuers": "GET",
    "certificates/issuers/{}": "GET PUT PATCH DELETE",
    "adfs/oauth2/token": "POST",
    "adfs/.well-known/openid-configuration": "GET",
}


def vault(node: Node) -> Entries:
    catalog = node.read("sys/plugins/catalog")
    node.write("sys/mounts/kv1", type="kv", options={"version": "1"})
    for kind, table in (("secret", "mounts"), ("auth", "auth")):
        for name in set(catalog[kind]) - {"kv", "token"}:
            node.write(f"sys/{table}/{name}", type=name)
    for path, operations in node.read("sys/internal/specs/openapi")["paths"].items():
        for verb in operations.keys() & {"get", "post", "patch", "delete"}:
            body = operations[verb].get("requestBody", {}).get("content", {}).get("application/json", {})
            query = [parameter["name"] for parameter in operations[verb].get("parameters", ())]
            yield (
                f"vault /v1{re.sub(r'{[^}]*}', '{}', path)} {verb.upper()}",
                [*query, *body.get("schema", {}).get("properties", ())],
            )


def aws(node: Node) -> Entries:
    client = node.aws(node.write("auth/token/access-key", policies=["root"]))
    for name in client.meta.service_model.operation_names:
        try:
            getattr(client, xform_name(name))()
        except ClientError as error:
            if error.response["Error"]["Code"] in ("UnknownOperationException", "InvalidAction"):
                continue
        yield f"aws {name}", ()


def azure(node: Node) -> Entries:
    def probe(verb: str, path: str) -> object:
        return node.http(verb, f"/{path.replace('{}', 'x')}?api-version=7.5", None if verb in ("GET", "DELETE") else {})

    for path, verbs in AZURE.items():
        for verb in verbs.split():
            if probe(verb, path) != probe(verb, f"{path.split('/')[0]}/no/such/route/here"):
                yield f"azure /{path} {verb}", ()


def metrics(primary: Node, secondary: Node) -> Entries:
    def scrape(node: Node) -> str:
        return node.read("sys/metrics?format=prometheus").decode()

    replication = ("operator", "replication")
    primary.run(*replication, "enable-primary")
    primary.write("auth/token/create", policies="default")  # root tokens are in no group
    eventually(lambda: "vault_token_count_by_auth{" in scrape(primary), "the tokens are counted")
    token = primary.run(*replication, "secondary-token", "-performance", "two")
    secondary.run(*replication, "enable-secondary", "-performance", "-", stdin=token)
    for node, last in (
        (primary, "secondary_lag_seconds{"),
        (primary, "secondary_canary_seconds{"),
        (secondary, "lag_seconds"),
    ):
        path, name = "/v1/sys/metrics?format=prometheus", f"holdfast_replication_{last}"
        eventually(lambda name=name, node=node, path=path: name in str(node.http("GET", path)[1]), name)
    primary.write("sys/rotate")
    eventually(lambda: "holdfast_reencryption_under_way" in scrape(primary), "re-encryption is reported")
    for node in (primary, secondary):
        text = scrape(node)
        for family in text_string_to_metric_families(text):
            if family.name.startswith(("holdfast_", "vault_")) and not family.name.endswith("_created"):
                has_suffix = f"# TYPE {family.name}_total counter" in text  # Vault's counters have none
                name = f"{family.name}_total" if has_suffix else family.name
                yield (
                    f"metric {name} {family.type}",
                    {label for sample in family.samples for label in sample.labels} - {"le"},
                )


def surface() -> dict[str, set[str]]:
    found: dict[str, set[str]] = {}
    with tempfile.TemporaryDirectory() as folder:
        one, two = Node(Path(folder, "one")), Node(Path(folder, "two"))
        one.configure(telemetry={"usage_interval": "5s"})
        with one, two:
            for name, items in (*vault(one), *aws(one), *azure(one), *metrics(one, two)):
                found.setdefault(name, set()).update(items)
    return found


def _list_short_names(entry: str) -> list[str]:
    """Return what the change log may call an entry. It may name a route without the mount, which users choose."""
    kind, name, *_ = entry.split()
    if kind != "vault":
        return [name.lstrip("/")]
    path = name.removeprefix("/v1/")
    return [form for form in (path, re.sub(r"^(auth/)?[^/]+/", "", path)) if re.search(r"\w", form)]


def find_missing(released: str, current: dict[str, set[str]]) -> Missing:
    """Return the entries, parameters and labels of a release's file that a `surface` lacks."""
    missing = {}
    for line in released.splitlines():
        entry, _, items = line.partition(":")
        if entry in current:
            missing |= {f"{entry}: {item}": [item] for item in items.split() if item not in current[entry]}
        else:
            missing[entry] = _list_short_names(entry)
    return missing


if __name__ == "__main__":
    print(*(" ".join([f"{name}:", *sorted(items)]) for name, items in sorted(surface().items())), sep="\n")
