"""Corrections of the transit engine."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction
from holdfast.client.upgrade.survey import Survey
from holdfast.common.number_ranges import format_ranges

_NAMED_MAX = 3
"""How many of the other keys a finding names."""


def find_duplicate_keys(survey: Survey) -> Findings:
    """Find the RSA versions whose public key another key has too, in any mount that the token can read."""
    keys = dict(_read_rsa_keys(survey))
    owners: dict[str, set[str]] = defaultdict(set)
    for path, key in keys.items():
        for version in key["keys"].values():
            owners[version["public_key"]].add(path)
    for path, key in keys.items():
        holders = {int(number): owners[version["public_key"]] for number, version in key["keys"].items()}
        if others := sorted(set().union(*holders.values()) - {path}):
            numbers = format_ranges(number for number, paths in holders.items() if len(paths) > 1)
            more = f" and {len(others) - _NAMED_MAX} more" if len(others) > _NAMED_MAX else ""
            names = [other + (" (imported)" if keys[other]["imported_key"] else "") for other in others[:_NAMED_MAX]]
            yield f"{path}: version {numbers}, shared with {', '.join(names)}{more}"


def find_rotated_keys(survey: Survey) -> Findings:
    """Find the RSA keys that may have rotated automatically. No release recorded how a version was created."""
    for path, key in _read_rsa_keys(survey):
        if numbers := [int(number) for number in key["keys"] if number != "1"]:
            yield f"{path}: version {format_ranges(numbers)}"
        elif key["auto_rotate_period"]:
            yield f"{path}: if it rotates before the upgrade"
    for mount in survey.mounts("transit"):
        for name, key in survey.read(f"{mount.path}deleted/").get("key_info", {}).items():
            if key["type"].startswith("rsa-") and key["latest_version"] > 1:
                yield f"{mount.path}deleted/{name}"


def _read_rsa_keys(survey: Survey) -> Iterator[tuple[str, dict[str, Any]]]:
    for mount in survey.mounts("transit"):
        for path, key in survey.objects(f"{mount.path}keys/"):
            if key.get("type", "").startswith("rsa-"):
                yield path, key


CORRECTIONS = (
    Correction(
        feature="Transit, transform and TOTP",
        area="duplicate RSA keys",
        change="RSA transit keys that rotate automatically at the same time no longer get the same private key."
        " Existing duplicates keep working, and `operator attention` lists them",
        action="After the upgrade, [replace these versions](duplicate-keys.md), unless they are deliberate copies",
        reason="security",
        advisories=("HF-001",),
        wider_access="",
        check=find_duplicate_keys,
    ),
    Correction(
        feature="Transit, transform and TOTP",
        area="rotated RSA keys",
        change="Any RSA transit key that rotated automatically may share a version with a key that no longer has it",
        action="Unless the key never rotated automatically, [treat it as a duplicate](duplicate-keys.md)",
        reason="security",
        advisories=("HF-001",),
        wider_access="",
        check=find_rotated_keys,
    ),
    Correction(
        feature="Transit, transform and TOTP",
        area="RSA padding",
        change="`decrypt` and `rewrap` with `pkcs1v15` reject an OAEP ciphertext, instead of treating random bytes as"
        " its plaintext",
        action="If you repeated a conversion to OAEP, check the converted values",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
)
