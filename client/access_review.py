"""Fetches the pages of a folder's access review (`sys/access-analysis/folder`), and joins them into one report."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

PATH = "sys/access-analysis/folder"

_KINDS = ("entity", "token", "role", "group", "policy")


def fetch_review(
    send: Callable[[Mapping[str, Any]], Mapping[str, Any]],
    parameters: Mapping[str, Any],
    on_progress: Callable[[int, int | None], None] = lambda _done, _total: None,
) -> dict[str, Any]:
    """Return the whole review. send: writes to PATH. on_progress: receives the numbers of secrets, done and in all."""
    pages = [send(parameters)]
    while pages[-1]["next_page"]:
        on_progress(sum(len(page["secrets"]) for page in pages), pages[0]["total"])
        pages.append(send({**parameters, **pages[-1]["next_page"]}))
    return join_pages(pages)


def join_pages(pages: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the report that all pages of a review make up."""
    gaps = {tuple(gap.values()): gap for page in pages for gap in page["gaps"]}
    return {
        **{name: pages[0][name] for name in ("path", "start", "end")},
        "complete": all(page["complete"] and page["all_grants_examined"] for page in pages),
        "gaps": list(gaps.values()),
        "notes": list(dict.fromkeys(note for page in pages for note in page["notes"])),
        "secrets": [secret for page in pages for secret in _expand_secrets(page)],
        "grants": _join_grants(pages),
    }


def _expand_secrets(page: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return a page's secrets, each with its grants instead of their position in `grant_sets`."""
    names = [
        {"kind": grant["kind"], "name": grant["name"], "namespace": grant["namespace"]} for grant in page["grants"]
    ]
    sets = [
        sorted((names[at] | {"access": level} for level, listed in grants.items() for at in listed), key=_order)
        for grants in page["grant_sets"]
    ]
    return [secret | {"can_read": sets[secret["can_read"]]} for secret in page["secrets"]]


def _join_grants(pages: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    joined: dict[str, dict[str, Any]] = {}
    for grant in (grant for page in pages for grant in page["grants"]):
        known = joined.setdefault(grant["id"], grant | {"secrets": 0})
        known["secrets"] += grant["secrets"]
        known["policies"] = sorted({*known["policies"], *grant["policies"]})
        known["last_read"] = max(known["last_read"] or "", grant["last_read"] or "") or None
    unread = "unused" if all(page["complete"] and page["all_grants_examined"] for page in pages) else "unknown"
    grants = (grant | {"usage": "read" if grant["last_read"] else unread} for grant in joined.values())
    return sorted((grant for grant in grants if grant["secrets"]), key=_order)


def _order(grant: Mapping[str, Any]) -> tuple[int, str, str]:
    return _KINDS.index(grant["kind"]), grant["namespace"], grant["name"]
