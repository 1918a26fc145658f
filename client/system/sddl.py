"""Reads a Windows security descriptor in its text form, SDDL. No I/O."""

import re

_DESCRIPTOR = re.compile(r"O:(?P<owner>S-[\d-]+|[A-Z]{2})D:(?:P|AI|AR)*(?P<entries>(?:\((?:[^();]*;){5}[^();]+\))*)")

_PRIVILEGED = ("SY", "BA", "OW")
"""The system and the administrators, who can read any file like root; and the owner, who is checked separately."""

_NAMES = {"WD": "Everyone", "BU": "Users", "AU": "Authenticated Users"}


def other_trustees(descriptor: str, user: str) -> list[str]:
    """Return the other unprivileged accounts that own a file or have any right to it.

    descriptor: the file's owner and access list. A list that is missing, or has conditions, counts as open to everyone.
    """
    match = _DESCRIPTOR.fullmatch(descriptor)
    if match is None:
        return [_NAMES["WD"]]
    entries = [entry.split(";") for entry in re.findall(r"\((.*?)\)", match["entries"])]
    trustees = {match["owner"], *(trustee for kind, *_, trustee in entries if kind != "D")}
    return sorted(_NAMES.get(trustee, trustee) for trustee in trustees - {user, *_PRIVILEGED})
