"""Imports the audit devices, the salt of their hashes, and the audited request headers.

This runs first, so that the rest of the import is audited.
"""

from collections.abc import Iterator

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.scope import Scope, Step

_KIND = "audit device"
_HEADERS = "sys/audited-headers-config/audited-headers"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for the audit devices. The import stops unless the cluster then has at least one device."""
    devices = scope.namespace.find_mounts("audit")
    scope.records.ignore("audit/")  # unless they are read: Vault keeps the salts of disabled devices
    salted = [device for device in devices if "salt" in device.records]
    for device in salted:
        path = "sys/import/audit/salt" if device is salted[0] else "sys/import/dry-run/salt"
        with scope.translating("audit salt", device.path):
            salt = device.records.read("salt").decode()
            yield scope.step("audit salt", device.path, path, {"salt": salt}, counted=False)
        if device is not salted[0]:
            scope.note(_KIND, device.path, f"its hashes change, because all devices use the salt of {salted[0].path}")
    is_audited = False
    for device in devices:
        name, data = rules.audit_device(scope.path + device.path, device.entry, scope.report.add)
        if data:
            is_audited = True
            yield scope.step(_KIND, device.path, f"sys/import/audit/device/{name}", data, restriction=True)
    if is_audited:
        yield scope.step("audit devices", "", "sys/import/audit/check", required=True, requires=_KIND, counted=False)
    with scope.translating("audited header", "", restriction=True):
        for name, settings in (scope.records.optional_json(_HEADERS) or {}).items():
            path, hashing = f"sys/config/auditing/request-headers/{name}", {"hmac": bool(settings.get("hmac"))}
            yield scope.step("audited header", name, path, hashing, restriction=True)
