"""Operations on several secrets: filtered lists and batch reads."""

import re
from bisect import bisect_left
from typing import Annotated, Any, Literal, NamedTuple

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import INVALID_PARAMETER, aws_error, code_of, message_of
from holdfast.gateways.aws.forms import Form, NextToken, PageSize, SecretId
from holdfast.gateways.aws.names import name_of, path_prefixes_of
from holdfast.gateways.aws.replication import primary_region
from holdfast.gateways.aws.responses import without_none
from holdfast.gateways.aws.secrets import entry, page_after, stages_by_version, value_of
from holdfast.gateways.common.validation import encode_page_token
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument, OutcomeUnknown, Overloaded, Unavailable

SORTED_MAX = 1000
"""The maximum number of secrets that are sorted. Longer lists are in storage order."""

BATCH_MAX = 20

_FETCH_SIZE = 100
_PAGES_MAX = 10
_SORT_KEYS = {"last-changed-date": "changed_time", "last-accessed-date": "accessed"}


class Filter(Form, frozen=True, kw_only=True):
    """A filter of ListSecrets or BatchGetSecretValue."""

    key: Literal["description", "name", "tag-key", "tag-value", "primary-region", "owning-service", "all"]
    values: Annotated[
        tuple[Annotated[str, msgspec.Meta(max_length=512, pattern="^[a-zA-Z0-9 :_@/+=.!-]*$")], ...],
        msgspec.Meta(min_length=1, max_length=10),
    ]


Filters = Annotated[tuple[Filter, ...], msgspec.Meta(max_length=10)]


class _List(Form, frozen=True, kw_only=True):
    include_planned_deletion: bool = False
    max_results: PageSize = 100
    next_token: NextToken | None = None
    filters: Filters = ()
    sort_order: Literal["asc", "desc"] = "asc"
    sort_by: Literal["created-date", "last-accessed-date", "last-changed-date", "name"] = "created-date"


class _Batch(Form, frozen=True, kw_only=True):
    secret_id_list: Annotated[tuple[SecretId, ...], msgspec.Meta(min_length=1, max_length=BATCH_MAX)] | None = None
    filters: Filters = ()
    max_results: Annotated[int, msgspec.Meta(ge=1, le=BATCH_MAX)] | None = None
    next_token: NextToken | None = None


async def list_secrets(account: Account) -> dict[str, Any]:
    """Serve ListSecrets: return one page of the secrets that match the filters."""
    page, more = await _select_page(account, account.parameters(_List))
    shown = [
        await entry(account, secret["name"], secret)
        | without_none(SecretVersionsToStages=stages_by_version(secret) or None)
        for secret in page
    ]
    return {"SecretList": shown} | without_none(NextToken=encode_page_token(more) if more else None)


async def _select_page(account: Account, params: _List) -> tuple[list[dict[str, Any]], str]:
    """Return the metadata of the secrets on the requested page, and the next page's cursor."""
    after, limit = page_after(params.next_token), params.max_results
    deleted = None if params.include_planned_deletion else False
    known = None if after.startswith(_AS_STORED) else await _fetch_order(account, params, deleted=deleted)
    if known is not None:
        page, more = await _sorted_page(account, params, known, after, deleted=deleted)
    elif after and not after.startswith(_AS_STORED):
        raise aws_error(
            "InvalidNextTokenException",
            f"the number of secrets now exceeds {SORTED_MAX}: restart the list from its first page",
        )
    else:
        page, last = await _page(account, params.filters, after.removeprefix(_AS_STORED), limit, deleted=deleted)
        more = last and _AS_STORED + last
    return page, more


async def batch_get(account: Account) -> dict[str, Any]:
    """Serve BatchGetSecretValue: return the values of several secrets."""
    params = account.parameters(_Batch)
    if bool(params.filters) == (params.secret_id_list is not None):
        raise aws_error(INVALID_PARAMETER, "Either 'SecretIdList' or 'Filters' must be provided, but not both.")
    if params.max_results is not None and not params.filters:
        raise aws_error(
            INVALID_PARAMETER,
            "'Filters' not specified. 'Filters' must also be specified when 'MaxResults' is provided.",
        )
    more = ""
    if params.secret_id_list is None:
        listing = _List(
            filters=params.filters, max_results=params.max_results or BATCH_MAX, next_token=params.next_token
        )
        page, more = await _select_page(account, listing)
        ids = [name_of(secret["name"]) for secret in page]
    else:
        ids = list(params.secret_id_list)
    values, errors = [], []
    for secret_id in ids:
        try:
            values.append(await value_of(account, secret_id))
        except Fatal, Unavailable, Overloaded, OutcomeUnknown:
            raise
        except HoldfastError as error:
            message = message_of(error, "GetSecretValue")
            errors.append({"SecretId": secret_id, "ErrorCode": code_of(error), "Message": message})
    return {"SecretValues": values, "Errors": errors} | without_none(
        NextToken=encode_page_token(more) if more else None
    )


_AS_STORED = "+/"
"""The prefix of a page token that continues in storage order."""


class _Position(NamedTuple):
    """A secret's position in a sorted list."""

    sort_key: str
    name: str
    path: str


async def _fetch_order(account: Account, params: _List, *, deleted: bool | None) -> list[_Position] | None:
    """Return the secrets whose names match, in the requested order; None if there are too many to sort."""
    positions: list[_Position] = []
    after, field = "", _SORT_KEYS.get(params.sort_by, "created_time")
    for _ in range(_PAGES_MAX):
        limit = SORTED_MAX - len(positions)
        response = await _send_list(
            account, params.filters, deleted=deleted, sort_key=field, after=after or None, limit=limit
        )
        for path, sort_key in zip(response["keys"], response["sort_keys"], strict=True):
            positions.append(_Position("-" if params.sort_by == "name" else sort_key or "-", name_of(path), path))
        after = response["next"]
        if not after:
            by_name = [filter_ for filter_ in params.filters if filter_.key == "name"]
            matches = (item for item in positions if all(_matches(filter_, [item.name]) for filter_ in by_name))
            return sorted(matches, reverse=params.sort_order == "desc")
        if len(positions) >= SORTED_MAX:
            break
    return None


async def _page(
    account: Account, filters: Filters, after: str, limit: int, *, deleted: bool | None
) -> tuple[list[dict[str, Any]], str]:
    """Return a page in storage order and the next page's cursor. As in AWS, a page may be empty."""
    matches: list[dict[str, Any]] = []
    for _ in range(_PAGES_MAX):
        response = await _send_list(account, filters, deleted=deleted, after=after or None, limit=limit)
        page, after = response["secrets"], response["next"]
        matches = [secret for secret in page if await _matches_all(secret, account, filters)]
        if matches or not after:
            break
    return matches, after


_SEARCHED_BY_WORD = ("all", "description")
"""The filter keys whose values match words, so that an empty value matches nothing. The others match prefixes."""


def _has_empty_value(filter_: Filter) -> bool:
    """Return whether a filter has an empty value that can select every secret: a prefix, or an exclusion."""
    is_prefix = filter_.key not in _SEARCHED_BY_WORD
    return any(value.rstrip() == "!" or (is_prefix and not value) for value in filter_.values)


async def _send_list(account: Account, filters: Filters, **parameters: Any) -> dict[str, Any]:
    """List secrets. The engine skips those that a name filter excludes, without reading their records."""
    options = {"details": True, "recursive": True, "filtered": True, "prefixes": _path_prefixes(filters)}
    if any(map(_has_empty_value, filters)):
        raise InvalidArgument(
            "a filter has an empty value, which can select every secret: remove the value, or omit the filter",
            field="Filters",
        )
    return await account.send(Operation.LIST, "metadata", options | parameters)


def _path_prefixes(filters: Filters) -> list[str] | None:
    """Return prefixes that cover the paths of all matches; None if the filters do not restrict the paths."""
    for filter_ in filters:
        values = [value for value in filter_.values if not value.startswith("!")]
        if filter_.key == "name" and values and all(map(str.strip, values)):
            return [prefix for value in values for prefix in path_prefixes_of(value)]
    return None


async def _sorted_page(
    account: Account, params: _List, order: list[_Position], after: str, *, deleted: bool | None
) -> tuple[list[dict[str, Any]], str]:
    """Return the page that follows `after` and the next page's cursor. Details are read only until the page is full."""
    if after:
        sort_key, _, path = after.partition("/")
        last = sort_key, name_of(path)
        order = [item for item in order if (item[:2] < last if params.sort_order == "desc" else item[:2] > last)]
    # With a filter on details, one further match must show that another page follows.
    needs_details = account.is_replica or any(filter_.key != "name" for filter_ in params.filters)
    limit, step = params.max_results, _FETCH_SIZE if needs_details else params.max_results
    matches: list[dict[str, Any]] = []
    end = 0
    while end < len(order) and len(matches) < limit + needs_details:
        paths, end = [item.path for item in order[end : end + step]], end + step
        response = await _send_list(account, (), deleted=deleted, names=paths)
        matches += [secret for secret in response["secrets"] if await _matches_all(secret, account, params.filters)]
    page = matches[:limit]
    if len(matches) <= limit and end >= len(order):
        return page, ""
    return page, next(f"{item.sort_key}/{item.path}" for item in order if item.path == page[-1]["name"])


async def _matches_all(secret: dict[str, Any], account: Account, filters: Filters) -> bool:
    if not account.serves(secret):
        return False
    for filter_ in filters:
        if not _matches(filter_, await _attributes(secret, account, filter_.key)):
            return False
    return True


async def _attributes(secret: dict[str, Any], account: Account, key: str) -> list[str]:
    known = {
        "name": [name_of(secret["name"])],
        "description": [secret["description"]],
        "tag-key": list(secret["tags"]),
        "tag-value": list(secret["tags"].values()),
        "owning-service": [],
    }
    if key == "primary-region":
        region = await primary_region(account, secret) if secret["replicas"] else account.places.region
        return [region] if region else []
    return known[key] if key != "all" else [text for texts in known.values() for text in texts]


def _matches(wanted: Filter, texts: list[str]) -> bool:
    """Return whether one of the filter's values matches, and none of its negated values ("!...") does."""
    rejected_values = [value[1:] for value in wanted.values if value.startswith("!")]
    values = [value for value in wanted.values if not value.startswith("!")]

    words = _words_of(texts) if wanted.key in _SEARCHED_BY_WORD else None

    def fits(value: str) -> bool:
        if words is not None:
            return _has_words(words, value)
        return any(text.startswith(value) for text in texts)

    return (not values or any(map(fits, values))) and not any(map(fits, rejected_values))


_WORD = re.compile(r"[^\W_]+")
_CAPITALIZED_PART = re.compile(r"[A-Z]+(?![a-z])[^A-Z]*|[A-Z]?[^A-Z]+")
"""A part of a word that ends before a capital letter: `PaymentAPIKey2` consists of `Payment`, `API` and `Key2`."""


def _words_of(texts: list[str]) -> list[str]:
    """Return the sorted lowercase words of strings. Punctuation and spaces end a word; a capital begins a word."""
    words = _WORD.findall(" ".join(texts))
    return sorted({part.lower() for word in words for part in (word, *_CAPITALIZED_PART.findall(word))})


def _has_words(words: list[str], search: str) -> bool:
    """Return whether each word of `search`, in any letter case, is the beginning of one of the sorted `words`."""

    def occurs(prefix: str) -> bool:
        index = bisect_left(words, prefix.lower())
        return index < len(words) and words[index].startswith(prefix.lower())

    searched = _WORD.findall(search)
    return bool(searched) and all(
        occurs(word) or all(map(occurs, _CAPITALIZED_PART.findall(word))) for word in searched
    )
