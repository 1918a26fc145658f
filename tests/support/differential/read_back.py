"""Writes, reads and clears every parameter of a mount type's stored objects, and compares the reads with Vault's.

The objects are the paths of Vault's OpenAPI document that can be both written and read. A file in
tests/integration/differential/read_back enables a mount type and supplies what cannot be generated; see `MountCases`.
uncovered.txt there lists the objects that no file covers.
"""

import collections
import contextlib
import itertools
import json
import random
import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from functools import partial
from typing import Any

import msgspec
import yaml
from support.checkout import ROOT
from support.differential.comparison import Difference
from support.differential.session import Session
from support.fakes.issuer import issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import Authority
from support.processes.running import eventually
from support.vault.openapi import CAPTURE, NOT_IN_VAULT, Json, Operation, operations

FOLDER = ROOT / "tests/integration/differential/read_back"
NAME = "sample"
"""The value of every path capture."""

QUICK_COUNT = 8
"""How many parameters of each file the quick comparison draws."""

BUILT_IN = ("sys", "identity", "cubbyhole", "auth/token")
_SAME_PLUGIN = {"auth/oidc", "openldap", "generic"}
"""Second names of mount types."""
_ACTIONS = (
    "*/creds/*",
    "aws/sts/*",
    "gcp/*key*",
    "totp/code/*",
    "auth/kerberos/login",
    "auth/token/lookup*",
    "identity/oidc/*/authorize",
    "sys/init",
    "sys/internal/specs/openapi",
    "sys/generate-root/*",
    "sys/rekey/*",
    "sys/wrapping/*",
)
"""Paths that accept GET and POST, but store no object."""

_CREDENTIAL = re.compile(
    r"(.*_)?(password|password_hash|bindpass|secret|secret_key|private_key|credentials|jwt|keytab)"
)
_CLEARED_BY_NULL = ("custom_metadata", "description", "metadata")
"""The parameters for which null is compared. Unlike in Vault, it is rejected for one that may be a restriction."""
_EMPTY: Mapping[str, Any] = {"string": "", "integer": 0, "boolean": False, "array": [], "object": {}}
_SAMPLES: Mapping[str, Any] = {
    "*policies": ["Deploy", "audit"],
    "*token_bound_cidrs": ["10.1.2.3", "10.2.0.0/16", "10.3.0.1/32"],
    "*cidr*": ["10.2.3.4/16", "10.3.0.1/32"],
    "token_type": "batch",
    "*_url": "$URL",
    "*_endpoint": "$URL",
    "*_ca_pem": "$CERTIFICATE",
    "*_ca_cert": "$CERTIFICATE",
}
"""Values by parameter name, where the type's sample would be invalid or too easy."""


class ObjectCases(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the comparison of one path needs."""

    path: str = ""
    """The path below the mount, if its captures cannot be NAME."""
    read: str = ""
    """The path below the mount that returns the object, if it is not the one that is written."""
    keep: bool = False
    """Whether the object is not deleted between parameters, because a write cannot create it."""
    write_once: bool = False
    """Whether only the first write is compared, because Holdfast does not replace the object."""
    base: Json = {}
    """Parameters that every write has."""
    values: Json = {}
    """Sample values by parameter, where Vault rejects the generated one."""
    beside: dict[str, Json] = {}
    """For a parameter, further parameters to send with it. null removes one of `base`."""
    skip: dict[str, str] = {}
    """The reason for each parameter that is not compared; "*" for the whole path. Keys are globs."""


class MountCases(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A file of FOLDER. In its strings, $URL is a loopback OIDC provider, and $CERTIFICATE and $PUBLIC_KEY are PEM."""

    mount: str
    """The type, with "auth/" before an auth method's. "sys", "identity" and "auth/token" are already mounted."""
    paths: tuple[str, ...] = ("*",)
    """Globs of the paths below the mount that this file covers, with NAME for the captures."""
    setup: dict[str, Json] = {}
    """Writes that precede each path's comparison, by path below the mount. Only the first time must they succeed."""
    objects: dict[str, ObjectCases] = {}
    """By glob of Vault's path below the mount, with NAME for the captures. The first match applies."""
    known: tuple[str, ...] = ()
    """The areas whose accepted differences apply."""

    def of(self, path: str) -> ObjectCases | None:
        """Return the cases of a path with NAME for its captures, or None if this file does not cover it."""
        below = path.removeprefix(f"{self.mount}/")
        if below == path or not any(fnmatchcase(below, glob) for glob in self.paths):
            return None
        return next((own for glob, own in self.objects.items() if fnmatchcase(below, glob)), ObjectCases())


def parse_cases(name: str) -> MountCases:
    """Return a file of FOLDER as it is written."""
    return msgspec.convert(yaml.safe_load((FOLDER / f"{name}.yaml").read_text()), MountCases)


@contextlib.contextmanager
def load_cases(name: str) -> Iterator[MountCases]:
    """Load a file of FOLDER, and serve its $URL."""

    def discover(request: ReceivedRequest) -> tuple[int, bytes]:
        return 200, json.dumps({"issuer": url, "jwks_uri": f"{url}/keys", "keys": []}).encode()

    with stub_http_server(discover) as url, issuer() as provider:
        variables = {"$URL": url, "$CERTIFICATE": Authority().pem.strip(), "$PUBLIC_KEY": provider.pem().strip()}
        text = msgspec.json.encode([parse_cases(name), _SAMPLES]).decode()
        for variable, value in variables.items():
            text = text.replace(variable, json.dumps(value)[1:-1])
        cases, samples = msgspec.json.decode(text, type=tuple[MountCases, Json])
        objects = {**cases.objects, "*": cases.objects.get("*", ObjectCases())}
        yield msgspec.structs.replace(
            cases,
            objects={
                glob: msgspec.structs.replace(own, values={**own.values, **samples} | own.values)
                for glob, own in objects.items()
            },
        )


def compare_read_back(api: Session, cases: MountCases, *, draw: random.Random | None) -> int:
    """Compare a mount type, and return the number of compared parameters.

    draw: chooses QUICK_COUNT parameters; None for all of them.
    """
    _enable(api, cases.mount)
    writes, readable, deletable = _served(api)
    chosen = list_parameters(cases, writes, readable)
    if draw is not None:
        chosen = [chosen[index] for index in sorted(draw.sample(range(len(chosen)), min(QUICK_COUNT, len(chosen))))]
    for path, group in itertools.groupby(chosen, key=lambda case: case[0]):
        for prerequisite, body in cases.setup.items():
            _write(api, f"{cases.mount}/{prerequisite}", body, "setup", optional=path != chosen[0][0])
        for _, own, name, schema in group:
            written = f"{cases.mount}/{own.path}" if own.path else path
            for server in api.servers if path in deletable and not own.keep else ():
                server.send("DELETE", written)
            _compare_parameter(api, written, f"{cases.mount}/{own.read}" if own.read else written, own, name, schema)
    return len(chosen)


def list_parameters(
    cases: MountCases, writes: Mapping[str, Operation], readable: set[str]
) -> list[tuple[str, ObjectCases, str, Json]]:
    """Return the path, its cases, the name and the schema of each parameter that a file covers."""
    return [
        (path, own, name, schema)
        for path, operation in writes.items()
        if (own := cases.of(path)) and (path in readable or own.read)
        for name, schema in sorted(operation.parameters.items())
        if not any(fnmatchcase(name, glob) for glob in own.skip)
    ]


def sample_writes(own: ObjectCases, name: str, schema: Json) -> tuple[Json, Json, Json]:
    """Return the bodies that set, omit and clear a parameter."""
    base = {key: value for key, value in (own.base | own.beside.get(name, {})).items() if value is not None}
    chosen = (value for glob, value in own.values.items() if fnmatchcase(name, glob))
    value = own.values.get(name, base[name] if name in base else next(chosen, _sample(name, schema)))
    return base | {name: value}, base, base | {name: _EMPTY.get(schema.get("type", ""), "")}


def is_action(path: str) -> bool:
    """Return whether a path accepts GET and POST, but stores no object."""
    return any(fnmatchcase(path, glob) for glob in _ACTIONS)


def stored_objects(api: Session) -> set[str]:
    """Enable every mount type, and return the paths whose parameters can be written and read in both products."""
    writes, readable = served_everywhere(api)
    return {path for path in writes.keys() & readable if not path.startswith("secret/")}  # the same as kv-v2/


def served_everywhere(api: Session) -> tuple[dict[str, Operation], set[str]]:
    """Enable every mount type, and return Vault's writes that Holdfast serves and Vault's readable paths."""
    catalog = api.servers[0].send("GET", "sys/plugins/catalog").body["data"]
    mounts = {"kv-v2", *catalog["secret"], *(f"auth/{name}" for name in catalog["auth"])}
    for mount in sorted(mounts - NOT_IN_VAULT - _SAME_PLUGIN):
        _enable(api, mount)
    return _served(api)[:2]


def _enable(api: Session, mount: str) -> None:
    if mount not in BUILT_IN:
        api.post(f"sys/{mount}" if mount.startswith("auth/") else f"sys/mounts/{mount}", type=mount.split("/")[-1])
    if mount == "kv-v2":
        api.wait_for("kv-v2/config")  # Vault upgrades a new mount in the background


def _served(api: Session) -> tuple[dict[str, Operation], set[str], set[str]]:
    """Return Vault's writes with parameters that Holdfast serves, and Vault's readable and deletable paths."""
    holdfast, vault = (partial(server.send, "GET", "sys/internal/specs/openapi") for server in api.servers[:2])
    ours = list(operations(holdfast().body))
    # Vault fails a request that it cannot audit within seconds, and this response is large.
    theirs = list(operations(eventually(lambda: (reply := vault()).status == 200 and reply.body, "Vault's routes")))
    by_verb: dict[str, dict[str, Operation]] = collections.defaultdict(dict)
    for operation in sorted(theirs, key=lambda operation: operation.path):
        if not (operation.lists_only or operation.is_public):
            by_verb[operation.verb][CAPTURE.sub(NAME, operation.path)] = operation
    writes = {
        path: operation
        for path, operation in by_verb["post"].items()
        if operation.parameters
        and not is_action(path)
        and any(own.serves(operation) for own in ours if own.path.split("/")[0] == path.split("/")[0])
    }
    return writes, set(by_verb["get"]), set(by_verb["delete"])


def _compare_parameter(api: Session, path: str, read: str, own: ObjectCases, name: str, schema: Json) -> None:
    setting, omitting, clearing = sample_writes(own, name, schema)
    if not _write(api, path, setting, name):
        return
    _read(api, read, f"after writing {name}")
    if own.write_once:
        return
    if own.base and _write(api, path, omitting, name, optional=True):
        _read(api, read, f"after omitting {name}")
    if _write(api, path, clearing, name, optional=True):
        _read(api, read, f"after clearing {name}")
        if name in _CLEARED_BY_NULL and _write(api, path, setting, name, optional=True):
            if _write(api, path, clearing | {name: None}, name, optional=True):
                _read(api, read, f"after writing null to {name}")
            _write(api, path, clearing, name, optional=True)


def _sample(name: str, schema: Json) -> Any:
    """Return a value other than the default."""
    if choices := [choice for choice in schema.get("enum", ()) if choice not in ("", schema.get("default"))]:
        return choices[-1:] if schema.get("type") == "array" else choices[-1]
    if schema.get("format") in ("duration", "seconds"):
        return 7200 if "max" in name else 1800
    samples = {"integer": 3, "boolean": not schema.get("default"), "array": ["Two", "one"], "object": {"Key": "Value"}}
    return samples.get(schema.get("type", ""), "Sample")


def _write(api: Session, path: str, body: Json, subject: str, *, optional: bool = False) -> bool:
    """Send a write that Vault accepts to all servers, and return whether all did. optional: Vault may reject it."""
    ours, vault, control = api.servers
    if (response := vault.send("POST", path, body)).status >= 400:
        if not optional:
            api.mistakes.append(f"POST {path}: Vault rejects the sample of {subject}: {response!s:.300}")
        return False
    control.send("POST", path, body)
    if (response := ours.send("POST", path, body)).status >= 400:
        detail = f"Vault accepts {subject}={body.get(subject)!r:.60}; Holdfast {response!s:.300}"
        api.observed.append((f"POST {path}", Difference(f"rejected.{subject}", detail)))
    return response.status < 400


def _read(api: Session, path: str, when: str) -> None:
    first = len(api.observed)
    ours, theirs, _ = (data or {} for data in api.get(path).values("data"))
    for name in ours.keys() - theirs.keys():
        if ours[name] is None or (ours[name] and _CREDENTIAL.fullmatch(name)):
            api.observed.append((f"GET {path}", Difference(f"data.{name}", "Vault omits this null or credential")))
    api.observed[first:] = [
        (request, Difference(found.field, f"{found.detail} ({when})")) for request, found in api.observed[first:]
    ]
