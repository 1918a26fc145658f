"""The page of equivalent routes, from the engines' effects and the table of routes that Vault lacks."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator

from support.node import declared

from holdfast.core.mounts.undeclared_parameters import Endpoint
from holdfast.core.plugin import Operation, PathSpec
from holdfast.core.plugin.effects import Check, RouteEffect
from holdfast.core.policy.extensions import EXTENSIONS, Extension, extension_of
from holdfast.server.plugins import load
from reference.markdown import page, table

INTRODUCTION = """\
[Policies](../concepts/policies.md#other-routes-to-the-same-object) explains these tables. Paths are relative to the
mount, or to the namespace if they begin with `/`. `update` includes `create`."""

CANONICAL = """\
## Canonical paths
A restriction on the canonical route applies to each route beside it.

| mark | meaning |
|---|---|
| † | only if one rule, such as `pki/*`, grants both routes and a more specific rule restricts the canonical one |
| ‡ | the canonical route must also be granted |
| ? | only for some requests: it depends on parameters or stored data |"""

NOTES = """\
- KV: a constraint on `version` covers `stage` and `version_id` when they select another version than the current
  one. A rule on `metadata/FOLDER/` covers the folder's names in recursive lists, `ListSecrets`, Azure's lists and
  watches.
- KV: a denial of `data/NAME` also
  [protects the secret](../concepts/policies.md#a-denied-secret-cannot-be-changed-or-removed) from changes, and hides
  its keys at `subkeys/NAME`.
- Transit: JOSE's `wrap` counts as encryption, and `unwrap` as decryption.
- PKI: a managed certificate is checked at `issue/ROLE` with the parameters `common_name`, the SANs and `ttl`. A
  rule on an issuer or key covers it by ID, by name and as `default`. `intermediate/cross-sign` counts as the type
  `existing`.
- Tokens: a rule on `create` does not restrict `create/ROLE`, and a constraint on `token` does not cover `accessor`.
- Identity: aliases and group memberships are not part of the entity.
- `sys/remount` is a delete of the old path and an update of the new path with only the parameter `type`. Unlike in
  Vault, this holds even if a rule of its own grants `sys/remount`."""

LACKING = """\
## Paths that Vault lacks
A rule that spells out the bold segment needs no second grant. `sudo` counts only if both rules have it, and
[a transit key's protections](../secrets-engines/transit.md#wildcard-policies) apply to a wildcard."""

_MARKS = {Check.NOT_EXCLUDED: "†", Check.GRANTED: "‡"}


def pages() -> dict[str, str]:
    """Return the page, by its file name."""
    mounts = asyncio.run(_declared_paths())
    canonical = [row for mount, paths in sorted(mounts.items()) for row in _canonical_rows(mount, paths)]
    lacking = [row for mount in sorted(EXTENSIONS) for row in _extension_rows(mount, mounts[mount])]
    blocks = (
        INTRODUCTION,
        CANONICAL,
        table(["mount", "canonical route", "also restricts"], canonical),
        NOTES,
        LACKING,
        table(["mount", "path", "a wildcard also needs"], lacking),
    )
    return {"policy-routes.md": page("Equivalent routes", *blocks)}


async def _declared_paths() -> dict[str, list[tuple[str, PathSpec]]]:
    """Return the paths of each type of mount, each with its pattern's prefix: `sys/` has many engines."""
    mounts: dict[str, list[tuple[str, PathSpec]]] = defaultdict(list)
    for plugin in load(()):
        kind = f"auth/{plugin.type}" if plugin.kind == "auth" else plugin.type
        mounts[kind] += [("", path) for path in plugin.engine.paths()]
    for mount in await declared.mounted(await declared.product(declared.Recorder()), ""):
        if mount.kind == "system":
            kind, prefix = ("sys", f"/{mount.path}") if mount.path.startswith("sys/") else (mount.path.rstrip("/"), "")
            mounts[kind] += [(prefix, path) for path in mount.specs]
    return mounts


def _format_route(route: str, prefix: str) -> str:
    verb, _, pattern = route.partition(" ")
    path = pattern if pattern.startswith("/") else prefix + pattern
    return f"`{verb} {path.rstrip('/').replace('...}', '}')}`"


def _format_alternative(link: RouteEffect, prefix: str) -> str:
    route = link.via.route
    for name, start in link.via.prefixes.items():
        route = route.replace(f"{{{name}", f"{start}{{{name}")
    return _format_route(route, prefix) + _MARKS.get(link.via.check, "") + _condition(link)


def _format_canonical(link: RouteEffect, prefix: str) -> str:
    return _format_route(link.effect.route, prefix)


def _alternatives(path: PathSpec) -> Iterator[RouteEffect]:
    """Yield the effects that a path has by another route than their canonical one."""
    for spec in path.operations.values():
        yield from (link for link in spec.effects if link.via.route != link.effect.route)


def _join(routes: Iterable[str]) -> str:
    """Return the distinct routes. One that always applies replaces its conditional form."""
    distinct = dict.fromkeys(routes)
    return ", ".join(route for route in distinct if not (route.endswith("?") and route[:-1] in distinct))


def _condition(link: RouteEffect) -> str:
    return "?" if link.via.in_handler or link.via.captures or link.via.only_on else ""


def _canonical_rows(mount: str, paths: list[tuple[str, PathSpec]]) -> Iterator[list[str]]:
    routes: dict[str, list[str]] = defaultdict(list)
    for prefix, path in paths:
        for link in _alternatives(path):
            if link.via.check is not Check.WILDCARD:
                routes[_format_canonical(link, prefix)].append(_format_alternative(link, prefix))
    for canonical in sorted(routes, key=lambda route: route.split()[::-1]):
        yield [f"`{mount}`", canonical, _join(routes[canonical])]


def _extension_rows(mount: str, paths: list[tuple[str, PathSpec]]) -> Iterator[list[str]]:
    for extension in EXTENSIONS[mount]:
        needs: dict[str, list[str]] = defaultdict(list)
        for verb in extension.requires:
            needs[verb] += [_format_canonical(link, "") for link in extension.effects(Operation(verb))]
        own = [(prefix, path) for prefix, path in paths if _is_below(extension, mount, prefix + path.pattern)]
        for prefix, path in own:
            for link in _alternatives(path):
                needs[link.via.route.partition(" ")[0]].append(_format_canonical(link, prefix) + _condition(link))
        verbs: dict[str, list[str]] = defaultdict(list)
        for verb, routes in needs.items():
            verbs[_join(routes)].append(verb)
        if parts := [f"to {' or '.join(names)}: {routes}" for routes, names in verbs.items()]:
            yield [f"`{mount}`", _format_pattern(extension), "; ".join(parts)]


def _is_below(extension: Extension, mount: str, pattern: str) -> bool:
    return extension_of(Endpoint(mount, pattern.removeprefix("/sys/").rstrip("/"))) is extension


def _format_pattern(extension: Extension) -> str:
    segments = extension.pattern.replace("...}", "}").split("/")
    position, name = extension.marker
    segments[position] = f"**{name}**"
    return "/".join(segments)
