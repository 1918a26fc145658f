"""Every built-in path and parameter declares what a form needs. The cases come from a node's OpenAPI document.

Names and help text serve here as independent evidence that a declaration is missing. The web UI never uses them so.
"""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from support.processes.http_node import Node

Json = dict[str, Any]

OPENAPI = "sys/internal/specs/openapi"
FORMAT, REFERENCE = "x-holdfast-format", "x-holdfast-reference"

TYPES_BY_FORMAT = {
    "names": {"array"},
    "lines": {"array"},
    "sql": {"array"},
    "multiline": {"array", "string"},
    "duration": {"string"},
    "time": {"string"},
    "unix-time": {"integer"},
}

NAMES_AN_OBJECT = re.compile(
    r"(\w+_)?(policies(_glob)?|entity_ids?|method_ids?|mount_accessor)|(default_)?role|password_policy|db_name|\w+_ref"
)
WITHOUT_REFERENCE = {
    ("/sys/quotas/rate-limit/{name}", "role"),
    *((f"/identity/persona{suffix}", name) for suffix in ("", "/id/{id}") for name in ("entity_id", "mount_accessor")),
}
"""The role belongs to the auth method that another parameter names. A persona's parameters have no effect."""


class Parameter(NamedTuple):
    path: str
    name: str
    schema: Json
    is_capture: bool = False

    def __repr__(self) -> str:
        return f"{self.path} {self.name}"

    @property
    def types(self) -> set[str]:
        declared = self.schema.get("type", ())
        return {declared} if isinstance(declared, str) else set(declared)


def mount_of(path: str) -> str:
    return "/".join(path.split("/")[: 3 if path.startswith("/auth/") else 2])


def lists(item: Json) -> bool:
    return any(query["name"] == "list" for query in item.get("get", {}).get("parameters", ()))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Node(tmp_path_factory.mktemp("forms") / "node", vault_mode=False) as node:
        catalog = node.read("sys/plugins/catalog")
        for kind, table in (("secret", "mounts"), ("auth", "auth")):
            for name in set(catalog[kind]) - {"token"}:
                node.write(f"sys/{table}/{name}", type=name)
        yield node


@pytest.fixture(scope="module")
def paths(node: Node) -> Json:
    return dict(node.read(OPENAPI)["paths"])


@pytest.fixture(scope="module")
def parameters(paths: Json) -> list[Parameter]:
    found = []
    for path, item in paths.items():
        for part in (item, *(item[verb] for verb in item.keys() & {"get", "post", "patch", "delete"})):
            for one in part.get("parameters", ()):
                schema = one["schema"] | {"description": one["description"]}
                found.append(Parameter(path, one["name"], schema, is_capture=part is item))
            if body := part.get("requestBody"):
                properties = body["content"]["application/json"]["schema"]["properties"]
                found += [Parameter(path, name, schema) for name, schema in properties.items()]
    assert len(found) > 2000
    return [one for one in found if one.name != "list" and not one.schema.get("deprecated")]


def test_labels_spell_acronyms_as_the_help_does(parameters: list[Parameter]) -> None:
    words = set(re.findall(r"\w+", " ".join(one.schema["description"] for one in parameters)))
    acronyms = {word for word in words if word.isupper() and word.lower() not in words}
    labels = {one.schema["title"] for one in parameters}
    assert not {label for label in labels if acronyms & {word.upper() for word in label.split() if not word.isupper()}}
    assert {one.schema["title"] for one in parameters if one.name == "cas_required"} == {"Check-and-set required"}


def test_lists_declare_how_their_items_are_separated(parameters: list[Parameter]) -> None:
    of_text = [one for one in parameters if one.schema.get("items", {}).get("type") in ("string", "integer")]
    assert not [one for one in of_text if "object" not in one.types and FORMAT not in one.schema]


def test_formats_fit_the_json_types(parameters: list[Parameter]) -> None:
    assert not [
        one for one in parameters if FORMAT in one.schema and not one.types & TYPES_BY_FORMAT[one.schema[FORMAT]]
    ]


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        (r"^\w*policies(_glob)?:", "names"),
        (r"^\w+_statements:", "sql"),
        (r"\bPEM\b|\bLDIF\b|\bHCL\b|OpenPGP public", "multiline"),
        (r"^not_after:", "time"),
        (r": Unix time", "unix-time"),
    ],
)
def test_formats_agree_with_the_help(parameters: list[Parameter], evidence: str, expected: str) -> None:
    matching = [one for one in parameters if re.search(evidence, f"{one.name}: {one.schema['description']}")]
    assert matching
    assert not [one for one in matching if one.schema.get(FORMAT) != expected]


def test_parameters_that_name_an_object_declare_a_reference(parameters: list[Parameter]) -> None:
    naming = [one for one in parameters if NAMES_AN_OBJECT.fullmatch(one.name) and not one.is_capture]
    assert {(one.path, one.name) for one in naming if REFERENCE not in one.schema} == WITHOUT_REFERENCE


def test_references_can_be_listed(node: Node, parameters: list[Parameter]) -> None:
    targets = {
        (reference["path"] if reference["path"][0] == "/" else f"{mount_of(one.path)}/{reference['path']}"): reference
        for one in parameters
        if (reference := one.schema.get(REFERENCE))
    }
    assert len(targets) > 40
    for path, reference in targets.items():
        if field := reference.get("value_field"):
            assert all(entry[field] for entry in node.read(path[1:]).values()), path
        else:
            status, body = node.http("GET", f"/v1{path}?list=true&limit=1000")[:2]
            assert status == 200 or (status, body) == (404, {"errors": []}), (path, body)


def test_references_by_id_name_a_field_of_the_list(node: Node, parameters: list[Parameter]) -> None:
    node.write("identity/entity", name="sample")
    node.write("identity/group", name="sample")
    node.write("identity/mfa/method/totp", method_name="sample", issuer="Example")
    node.write("pki/root/generate/internal", common_name="a", key_type="ec", issuer_name="sample", key_name="sample")
    references = [one.schema.get(REFERENCE, {}) for one in parameters]
    for path, field in {(one["path"], one["name_field"]) for one in references if "name_field" in one}:
        listed = node.read(f"{path[1:] if path[0] == '/' else f'pki/{path}'}?list=true")
        assert [info[field] for info in listed["key_info"].values()] == ["sample"], path


def test_writes_of_items_declare_what_their_help_says(paths: Json) -> None:
    items = {path: item["post"] for path, item in paths.items() if path[-1] == "}" and {"get", "post"} <= item.keys()}
    checked = 0
    for path, write in items.items():
        parent = path.rpartition("/")[0]
        if "{" in parent or not any(lists(paths.get(name, {})) for name in (parent, f"{parent}s")):
            continue
        if mount_of(path) in ("/secret", "/kv", "/cubbyhole") or write["summary"].startswith("Deprecated"):
            continue
        if any(query["name"] == "list" and query["required"] for query in paths[path]["get"].get("parameters", ())):
            continue  # a list of versions
        creates = bool(re.search(r"(?i)\b(create|generate|add|set)\b", write["summary"]))
        edits = bool(re.search(r"(?i)\b(update|replace|rename|reinstate|set)\b", write["summary"]))
        assert ("x-holdfast-creates" in write, "x-holdfast-edits" in write) == (creates, edits), (
            path,
            write["summary"],
        )
        checked += 1
    assert checked > 50


@pytest.mark.parametrize("part", ["sys", "sys/audit", "sys/auth", "sys/policies", "sys/quotas", "sys/rekey"])
def test_openapi_mount_filter_returns_all_paths_of_sys_subtree(node: Node, paths: Json, part: str) -> None:
    expected = {path for path in paths if f"{path}/".startswith(f"/{part}/")}
    assert expected
    assert node.read(f"{OPENAPI}?mount={part}")["paths"].keys() == expected


def test_capabilities_follow_vault_mode(node: Node) -> None:
    def needed() -> list[list[str]]:
        writes = (("database", "roles/{name}"), ("sys/quotas", "rate-limit/{name}"), ("auth/token", "tidy"))
        items = (node.read(f"{OPENAPI}?mount={mount}")["paths"][f"/{mount}/{path}"] for mount, path in writes)
        return [item["post"]["x-holdfast-capabilities"] for item in items]

    assert needed() == [["update"], ["create or update"], ["sudo", "update"]]
    node.write("sys/config/vault-mode", enabled=True)
    in_vault_mode = needed()
    node.write("sys/config/vault-mode", enabled=False)
    assert in_vault_mode == [["create or update"], ["update"], ["update"]]


def test_labels_spell_abbreviations_correctly(parameters: list[Parameter]) -> None:
    assert {one.schema["title"] for one in parameters if one.name == "db_name"} == {"DB name"}
    assert not [one for one in parameters if re.search(r"DNs|attr\b|pass\b|^What", one.schema["title"])]


def test_destructive_operations_need_confirmation(paths: Json) -> None:
    unconfirmed = [
        f"{verb} {path} {item[verb]['summary']}"
        for path, item in paths.items()
        for verb in item.keys() & {"get", "post", "patch", "delete"}
        if item[verb]["x-holdfast-writes"] and "x-holdfast-unconfirmed" in item[verb]
    ]
    assert "get /database/creds/{name} Create a dynamic user." in unconfirmed
    destructive = r"(?i)\b(revoke|destroy|delete|rotate|trim|tidy|purge|reset|restore|replace|update|disable)\b"
    assert not [one for one in unconfirmed if re.search(destructive, one)]


def test_only_protocols_and_streams_lack_a_form(paths: Json) -> None:
    without = {
        re.sub(r"^/pki/.*acme/(?!mgmt|new-eab).*", "ACME", path)
        for path, item in paths.items()
        if any("x-holdfast-no-form" in item.get(verb, ()) for verb in ("get", "post"))
    }
    snapshots = {f"/sys/storage/raft/snapshot{suffix}" for suffix in ("", "-force", "-load", "-preview")}
    assert without == {
        "ACME",
        "/pki/ocsp",
        "/pki/unified-ocsp",
        "/sys/monitor",
        "/sys/events/subscribe/{path}",
        *snapshots,
    }


@pytest.mark.parametrize("vault_mode", [False, True])
def test_missing_objects_read_as_not_found(node: Node, paths: Json, vault_mode: bool) -> None:
    """A form reads an object before it creates one, and stops at any other error."""
    collections = [
        parent
        for path, item in paths.items()
        if "x-holdfast-creates" in item.get("post", ()) and path.endswith("}")
        if lists(paths.get(parent := path.rpartition("/")[0], {})) and "{" not in parent
        if "/roletag-" not in parent  # its names are signed tags
    ]
    assert len(collections) > 40
    node.write("sys/config/vault-mode", enabled=vault_mode)
    responses = {path: node.http("GET", f"/v1{path}/missing")[:2] for path in collections}
    node.write("sys/config/vault-mode", enabled=False)
    for path, (status, body) in responses.items():
        assert status == 404 or (status, body.get("data")) == (200, None), path
