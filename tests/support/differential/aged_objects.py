"""Has a Vault of any version write each kind of object that it knows, with the samples of the read-back files."""

import contextlib
from collections.abc import Iterator

from support.differential.read_back import (
    BUILT_IN,
    FOLDER,
    NAME,
    MountCases,
    is_action,
    list_parameters,
    load_cases,
    sample_writes,
)
from support.processes.running import eventually
from support.vault.openapi import CAPTURE, Json, operations
from support.vault.vault_snapshots import Api

_SYSTEM_OBJECTS = ("quotas/rate-limit/", "policies/password/")


@contextlib.contextmanager
def written_objects(vault: Api) -> Iterator[list[str]]:
    """Write each object twice: with its required parameters, and with all that Vault accepts. Yield the paths."""
    with contextlib.ExitStack() as stack:
        files = [stack.enter_context(load_cases(file.stem)) for file in sorted(FOLDER.glob("*.yaml"))]
        files = [cases for cases in files if _mount(vault, cases, cases.mount)]
        served = list(operations(vault.call("GET", "sys/internal/specs/openapi")))
        writes = {CAPTURE.sub(NAME, one.path): one for one in served if one.verb == "post"}
        readable = {CAPTURE.sub(NAME, one.path) for one in served if one.verb == "get" and not one.lists_only}
        paths = set()
        for cases in files:
            full = cases.mount if cases.mount in BUILT_IN else f"{cases.mount}-full"
            _mount(vault, cases, full)
            bodies: dict[str, Json] = {}
            for path, own, name, schema in list_parameters(cases, writes, readable):
                below = own.path or path.removeprefix(f"{cases.mount}/")
                if is_action(path) or (cases.mount == "sys" and not below.startswith(_SYSTEM_OBJECTS)):
                    continue
                if below not in bodies and vault.request("POST", f"{cases.mount}/{below}", own.base).ok:
                    paths.add(f"{cases.mount}/{below}")
                if name == "allowed_issuers":  # a later write renames the issuer
                    continue
                body = bodies.setdefault(below, {}) | sample_writes(own, name, schema)[0]
                target = f"{full}/{below.replace(NAME, 'full') if full == cases.mount else below}"
                if vault.request("POST", target, body).ok:
                    bodies[below] = body
                    paths.add(target)
        yield sorted(paths)


def _mount(vault: Api, cases: MountCases, path: str) -> bool:
    """Mount and set up the type of a file. Return whether this version has it."""
    table = "sys" if path.startswith("auth/") else "sys/mounts"
    if path not in BUILT_IN and not vault.request("POST", f"{table}/{path}", {"type": cases.mount.split("/")[-1]}).ok:
        return False
    if cases.mount == "kv-v2":
        eventually(lambda: vault.request("GET", f"{path}/config").ok, "Vault has upgraded the mount")
    for below, body in cases.setup.items():
        size = {"key_bits": 256} if body.get("key_type") == "ec" else {}  # Vault 1.1 has no default for a curve
        vault.request("POST", f"{path}/{below}", body | size)
    return True
