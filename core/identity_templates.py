"""Templated policy paths, in which a directive such as `{{identity.entity.id}}` is replaced by an attribute of the
caller.

    {{identity.entity.id}}  {{identity.entity.name}}  {{identity.entity.metadata.KEY}}
    {{identity.entity.aliases.ACCESSOR.id}}  .name  .metadata.KEY  .custom_metadata.KEY
    {{identity.groups.ids.ID.name}}  .metadata.KEY      {{identity.groups.names.NAME.id}}  .metadata.KEY

A KEY extends to the end and may contain dots; an ACCESSOR, ID or NAME ends at the first dot. A template is parsed with
its policy and rendered per entity. As in Vault, a grant whose template cannot be rendered matches nothing: the
attribute is missing, or the entity is not in the group. A denial then matches any value (`UnresolvedPattern`).

A value is unsafe if it is empty, is `+`, or contains `*`, `/` or a control character. A safe value therefore stays
within one segment and cannot add a wildcard. Vault inserts unsafe values unchanged. Here such a rendering grants
nothing, but it still restricts (`UnsafePattern`), because ignoring the rule would let a broader rule grant more.

With `allow_slashes_in_identity_templates`, a value may also contain `/`, as long as the pattern gains no `+` segment.

A template is rendered only for paths that it might match. With an unsafe value, a request must also pass the rules as
Vault would render them (`Acl._ceiling`). Denying the rule's paths instead would remove access that both the rule and a
broader one grant.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from holdfast.common.policy_denials import UNRESOLVED, read_denial
from holdfast.core.request import PATH_BYTES_MAX

_UNSAFE = re.compile(r"[*\x00-\x1f\x7f-\x9f]")

_DIRECTIVE = re.compile(
    r"""identity\.(?:
        (?P<kind>entity) \.(?P<own>id|name|metadata\.(?P<own_key>.+))
      | entity\.(?P<aliases>aliases) \.(?P<accessor>[^.]+)
            \.(?P<of_alias>id|name|(?:custom_)?metadata\.(?P<alias_key>.+))
      | groups\.(?P<groups>ids|names) \.(?P<group>[^.]+) \.(?P<of_group>id|name|metadata\.(?P<group_key>.+))
    )""",
    re.VERBOSE,
)


@dataclass(frozen=True, slots=True)
class Directive:
    """One `{{...}}` directive.

    kind: "entity", "aliases", "ids" or "names"; "" in UNKNOWN.
    of: the mount accessor or the group.
    member: "id", "name", "metadata" or "custom_metadata".
    key: the metadata key.
    """

    kind: str
    of: str = field(repr=False)
    member: str
    key: str = field(repr=False)

    @classmethod
    def parse(cls, text: str) -> Directive | None:
        """Parse a directive, or return None if it is invalid."""
        matched = _DIRECTIVE.fullmatch(text.strip())
        if matched is None:
            return None
        kind = matched["kind"] or matched["aliases"] or matched["groups"]
        member = matched["own"] or matched["of_alias"] or matched["of_group"]
        key = matched["own_key"] or matched["alias_key"] or matched["group_key"] or ""
        return cls(
            kind, matched["accessor"] or matched["group"] or "", member.partition(".")[0] if key else member, key
        )


UNKNOWN = Directive("", "", "", "")
"""Stands for a misspelled directive in a policy. It has no value."""


@dataclass(frozen=True, slots=True)
class AliasFacts:
    """The attributes of an entity alias that templates can use."""

    id: str
    name: str = field(repr=False)
    metadata: Mapping[str, str] = field(default_factory=dict, repr=False)
    custom_metadata: Mapping[str, str] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True)
class GroupFacts:
    """The attributes of a group that templates can use."""

    id: str
    name: str = field(repr=False)
    metadata: Mapping[str, str] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True)
class Subject:
    """The caller's attributes that templates can use. aliases: by mount accessor. groups: including inherited ones."""

    id: str
    name: str = field(repr=False)
    metadata: Mapping[str, str] = field(default_factory=dict, repr=False)
    aliases: Mapping[str, AliasFacts] = field(default_factory=dict, repr=False)
    groups: tuple[GroupFacts, ...] = field(default=(), repr=False)
    merged_names: tuple[str, ...] = field(default=(), repr=False)
    """The names of the entities that were merged into this one. Only denials use them."""
    former_names: tuple[str, ...] = field(default=(), repr=False)
    """The names that it or a merged entity had before a rename. Only denials use them."""
    lapsed_groups: tuple[GroupFacts, ...] = field(default=(), repr=False)
    """The external groups that restrict it but grant nothing (`identity/external_groups.py`)."""


@dataclass(frozen=True, eq=False, slots=True)
class EntityPolicies:
    """The policies that an entity has, directly and through groups.

    entity_id: the current ID, even if the token names an entity that was merged into this one.
    sources: the origins of each policy: "entity", or "group " followed by the group's name.

    Instances compare by identity, so they can be cache keys until a record that they depend on changes.
    """

    entity_id: str
    subject: Subject = field(repr=False)
    sources: Mapping[str, tuple[str, ...]] = field(repr=False)
    restrictions: tuple[str, ...] = field(default=(), repr=False)
    """The sorted names of the policies that only its lapsed groups have. They restrict, and grant nothing."""

    @property
    def policies(self) -> tuple[str, ...]:
        """The sorted policy names."""
        return tuple(sorted(self.sources))


class UnsafePattern(NamedTuple):
    """A pattern that was rendered with an unsafe value. Its rule can only restrict access."""

    pattern: str


@dataclass(frozen=True, slots=True)
class UnresolvedPattern:
    """The pattern of a denial, with a wildcard for each directive that has no value."""

    pattern: str


@dataclass(frozen=True, slots=True)
class Template:
    """A templated pattern. parts: literal strings and directives, in order."""

    parts: tuple[str | Directive, ...] = field(repr=False)

    @property
    def shape(self) -> str:
        """The pattern with a letter in place of each directive. It has the same wildcards as every rendering."""
        return "".join(part if isinstance(part, str) else "x" for part in self.parts)

    def fill(self, subject: Subject | None) -> str | None:
        """Render the pattern for a subject. Return None if that is impossible or a value is unsafe."""
        rendered = self.render(subject)
        return rendered if isinstance(rendered, str) else None

    def render(self, subject: Subject | None, *, slashes: bool = False) -> str | UnsafePattern | None:
        """Render the pattern with any values. Return None if one is missing or the token has no entity.

        slashes: a value that spans several segments is safe too.
        """
        if subject is None:
            return None
        texts, safe = list[str](), True
        for part in self.parts:
            text = part if isinstance(part, str) else _attribute(part, subject)
            if text is None:
                return None
            safe = safe and (isinstance(part, str) or _is_safe(text, slashes=slashes))
            texts.append(text)
        filled = "".join(texts)
        if len(filled.encode(errors="surrogatepass")) > PATH_BYTES_MAX:
            return None
        if safe and slashes:  # a "/" can complete a "+" segment with its own or the pattern's text
            filled, safe = filled.removeprefix("/"), filled.split("/").count("+") == self.shape.split("/").count("+")
        return filled if safe else UnsafePattern(filled.removeprefix("/"))

    def render_unresolved(self, subject: Subject | None) -> UnresolvedPattern | None:
        """Render a denial that `render` cannot. Return None if it lacks a group's value: it is for the members."""
        texts = []
        for part in self.parts:
            if isinstance(part, str):
                texts.append(part)
                continue
            value = None if subject is None else _attribute(part, subject)
            if value is None and part.kind in ("ids", "names"):
                return None
            texts.append(value or UNRESOLVED)
        pattern = "".join(texts)
        return UnresolvedPattern(read_denial(pattern)) if len(pattern) <= PATH_BYTES_MAX else None


def parse(pattern: str, *, unknown: Directive | None = None) -> Template | None:
    """Parse the template in a pattern, or return None if it has none. Raises ValueError without quoting the pattern.

    unknown: replaces an invalid directive, which is otherwise an error.
    """
    first, *rest = pattern.split("{{")
    if "}}" in first:
        raise ValueError('the path has "}}" without "{{" before it')
    if not rest:
        return None
    parts: list[str | Directive] = [first]
    for text in rest:
        inside, closed, after = text.partition("}}")
        if not closed:
            raise ValueError('the path has "{{" without "}}" after it')
        if "}}" in after:
            raise ValueError('the path has "}}" without "{{" before it')
        directive = Directive.parse(inside) or unknown
        if directive is None:
            raise ValueError("no such template: a directive must begin with identity.entity or identity.groups")
        parts += [directive, after]
    return Template(tuple(part for part in parts if part != ""))


def _is_safe(value: str, *, slashes: bool) -> bool:
    is_literal = value.strip("/") and "+" not in value.split("/") and not _UNSAFE.search(value)
    return bool(is_literal) and (slashes or "/" not in value)


def _attribute(directive: Directive, subject: Subject) -> str | None:
    of: Subject | AliasFacts | GroupFacts | None = subject
    if directive.kind == "aliases":
        of = subject.aliases.get(directive.of)
    elif directive.kind == "ids":
        of = next((group for group in subject.groups if group.id == directive.of), None)
    elif directive.kind == "names":
        of = next((group for group in subject.groups if group.name == directive.of), None)
    if of is None or directive is UNKNOWN:
        return None
    match directive.member:
        case "id":
            return of.id
        case "name":
            return of.name
        case "custom_metadata":
            return of.custom_metadata.get(directive.key) if isinstance(of, AliasFacts) else None
        case _:
            return of.metadata.get(directive.key)
