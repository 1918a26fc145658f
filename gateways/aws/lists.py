"""Operations on several secrets: filtered lists and batch reads."""

from __future__ import annotations

import re
from typing import Annotated, Any, Literal

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import INVALID_PARAMETER, aws_error, code_of, message_of
from holdfast.gateways.aws.forms import Form, NextToken, PageSize, SecretId
from holdfast.gateways.aws.names import name_of
from holdfast.gateways.aws.responses import without_none
from holdfast.gateways.aws.secrets import entry, page_after, stages_by_version, value_of
from holdfast.gateways.common.validation import encode_page_token
from holdfast.proto.errors import Fatal, HoldfastError, OutcomeUnknown, Overloaded, Unavailable

SORTED_MAX = 1000
"""The maximum number of secrets that are sorted. Longer lists are in storage order."""

BATCH_MAX = 20

_FETCH_SIZE = 100
_PAGES_MAX = 10


class Filter(Form, frozen=True, kw_only=True):
    """A filter of ListSecrets or BatchGetSecretValue."""

    key: Literal["description", "name", "tag-key", "tag-value", "primary-region", "owning-service", "all"]
    values: Annotated[
        tuple[Annotated[str, msgspec.Meta(max_length=512)], ...], msgspec.Meta(min_length=1, max_length=10)
    ]


Filters = Annotated[tuple[Filter, ...], msgspec.Meta(max_length=10)]


class _List(Form, frozen=True, kw_only=True):
    include_planned_deletion: bool = False
    max_results: PageSize = 100
    next_token: NextToken | None = None
    filters: Filters = ()
    sort_order: Literal["asc", "desc"] = "desc"
    sort_by: Literal["created-date", "last-accessed-date", "last-changed-date", "name"] = "created-date"


class _Batch(Form, frozen=True, kw_only=True):
    secret_id_list: Annotated[tuple[SecretId, ...], msgspec.Meta(min_length=1, max_length=BATCH_MAX)] | None = None
    filters: Filters = ()
    max_results: Annotated[int, msgspec.Meta(ge=1, le=BATCH_MAX)] = BATCH_MAX
    next_token: NextToken | None = None


async def list_secrets(account: Account) -> dict[str, Any]:
    """Serve ListSecrets: return one page of the secrets that match the filters."""
    params = account.members(_List)
    after, limit = page_after(params.next_token), params.max_results
    deleted = None if params.include_planned_deletion else False
    known = None if after.startswith(_AS_STORED) else await _fetch_all(account, params.filters, deleted=deleted)
    if known is not None:
        page, more = _sorted_page(known, params.sort_by, after, limit, newest_first=params.sort_order == "desc")
    elif after and not after.startswith(_AS_STORED):
        raise aws_error(
            "InvalidNextTokenException",
            f"the number of secrets now exceeds {SORTED_MAX}: restart the list from its first page",
        )
    else:
        page, last = await _page(account, params.filters, after.removeprefix(_AS_STORED), limit, deleted=deleted)
        more = last and _AS_STORED + last
    shown = [
        entry(account, secret["name"], secret) | without_none(SecretVersionsToStages=stages_by_version(secret) or None)
        for secret in page
    ]
    return {"SecretList": shown} | without_none(NextToken=encode_page_token(more) if more else None)


async def batch_get(account: Account) -> dict[str, Any]:
    """Serve BatchGetSecretValue: return the values of several secrets."""
    params = account.members(_Batch)
    if bool(params.filters) == (params.secret_id_list is not None):
        raise aws_error(INVALID_PARAMETER, "send either SecretIdList or Filters, not both")
    more = ""
    if params.secret_id_list is None:
        page, more = await _page(
            account, params.filters, page_after(params.next_token), params.max_results, deleted=False
        )
        ids = [name_of(secret["name"]) for secret in page]
    else:
        ids = list(params.secret_id_list)
    values, errors = [], []
    for secret_id in ids:
        try:
            values.append(await value_of(account, secret_id))
        except (Fatal, Unavailable, Overloaded, OutcomeUnknown):
            raise
        except HoldfastError as error:
            errors.append({"SecretId": secret_id, "ErrorCode": code_of(error), "Message": message_of(error)})
    return {"SecretValues": values, "Errors": errors} | without_none(
        NextToken=encode_page_token(more) if more else None
    )


_AS_STORED = "+/"
"""The prefix of a page token that continues in storage order."""


async def _fetch_all(account: Account, filters: Filters, *, deleted: bool | None) -> list[dict[str, Any]] | None:
    """Return all matching secrets; None if there are too many to sort."""
    secrets: list[dict[str, Any]] = []
    after = ""
    for _ in range(SORTED_MAX // _FETCH_SIZE):
        page, after = await _fetch_page(account, after, _FETCH_SIZE, deleted=deleted)
        secrets += page
        if not after:
            return [secret for secret in secrets if _matches_all(secret, account, filters)]
    return None


async def _page(
    account: Account, filters: Filters, after: str, limit: int, *, deleted: bool | None
) -> tuple[list[dict[str, Any]], str]:
    """Return a page in storage order and the next page's cursor. As in AWS, a page may be empty."""
    matches: list[dict[str, Any]] = []
    for _ in range(_PAGES_MAX):
        page, after = await _fetch_page(account, after, limit, deleted=deleted)
        matches = [secret for secret in page if _matches_all(secret, account, filters)]
        if matches or not after:
            break
    return matches, after


async def _fetch_page(
    account: Account, after: str, limit: int, *, deleted: bool | None
) -> tuple[list[dict[str, Any]], str]:
    options = {"details": True, "recursive": True, "filtered": True}
    response = await account.send(
        Operation.LIST, "metadata", {**options, "deleted": deleted, "after": after or None, "limit": limit}
    )
    return response["secrets"], response["next"]


def _sorted_page(
    secrets: list[dict[str, Any]], by: str, after: str, limit: int, *, newest_first: bool
) -> tuple[list[dict[str, Any]], str]:
    def place(one: dict[str, Any]) -> tuple[str, str]:
        moments = {"name": "-", "last-changed-date": one["changed_time"], "last-accessed-date": one["accessed"] or "-"}
        return str(moments.get(by, one["created_time"])), name_of(one["name"])

    secrets = sorted(secrets, key=place, reverse=newest_first)
    if after:
        moment, _, path = after.partition("/")
        last = moment, name_of(path)
        secrets = [one for one in secrets if (place(one) < last if newest_first else place(one) > last)]
    page = secrets[:limit]
    return page, f"{place(page[-1])[0]}/{page[-1]['name']}" if len(secrets) > limit else ""


def _matches_all(secret: dict[str, Any], account: Account, filters: Filters) -> bool:
    return all(_matches(filter_, _attributes(secret, account, filter_.key)) for filter_ in filters)


def _attributes(secret: dict[str, Any], account: Account, key: str) -> list[str]:
    known = {
        "name": [name_of(secret["name"])],
        "description": [secret["description"]],
        "tag-key": list(secret["tags"]),
        "tag-value": list(secret["tags"].values()),
        "primary-region": [account.places.region],
        "owning-service": [],
    }
    return known[key] if key != "all" else [text for texts in known.values() for text in texts]


def _matches(wanted: Filter, texts: list[str]) -> bool:
    """Return whether one of the filter's values matches, and none of its negated values ("!...") does."""
    refused_values = [value[1:] for value in wanted.values if value.startswith("!")]
    values = [value for value in wanted.values if not value.startswith("!")]

    def fits(value: str) -> bool:
        if wanted.key == "all":
            words = [word.lower() for text in texts for word in _WORD.findall(text)]
            return all(any(word.startswith(part.lower()) for word in words) for part in _WORD.findall(value))
        if wanted.key == "description":
            return any(text.lower().startswith(value.lower()) for text in texts)
        return any(text.startswith(value) for text in texts)

    return (not values or any(map(fits, values))) and not any(map(fits, refused_values))


_WORD = re.compile(r"[^\s/_+=.@:-]+")
