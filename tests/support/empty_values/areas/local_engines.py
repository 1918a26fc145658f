"""The secrets engines that call no other server: KV, transit, transform and TOTP."""

import json
from base64 import b64encode
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from support.empty_values.areas.common import Surroundings, at, stored
from support.empty_values.scenarios import Area, Outcome, Scenario, Step, delete, mount, read, survives, write
from support.node.engines import ROTATOR_URL
from support.samples.totp import KEY

_SECRET = "kv-v2/data/app$n"
_TEXT = b64encode(b"text").decode()
_OTHER_TEXT = b64encode(b"other").decode()
_CARD = "1111-2222-3333-4444"


def _version(number: int, path: str = _SECRET) -> Step:
    return Step(path, {"version": number}, method="GET", label=f"version {number}").fixed()


def _two_versions(name: str = "app$n") -> tuple[Step, ...]:
    undo = (delete(f"kv-v2/metadata/{name}"),)
    return tuple(Step(f"kv-v2/data/{name}", {"data": {"a": text}}, label=text, undo=undo).fixed() for text in "12")


def kv(_: Surroundings) -> Area:
    written = _two_versions()
    stale = Step(_SECRET, {"data": {"a": "3"}, "options": {"cas": 1}}, outcome=Outcome.FAILS, label="stale")
    unchecked = write(_SECRET, data={"a": "3"}).denied("without a check").fixed()
    metadata = write("kv-v2/metadata/app$n", cas_required=True, max_versions=5)
    first_only = {"versions": [1]}
    both_deleted = write("kv-v2/delete/app$n", versions=[1, 2]).fixed()
    return Area(
        (mount("kv-v2"), read("kv-v2/config", is_awaited=True)),
        (
            Scenario((*written, stale), (_version(3).denied("written"),)),
            Scenario((*written, replace(stale, method="PATCH")), (_version(3).denied("written"),)),
            *(
                Scenario((*written, replace(metadata, method=method)), (unchecked, survives(_version(1))))
                for method in ("POST", "PATCH")
            ),
            *(
                Scenario((*written, Step(f"kv-v2/{route}/app$n", first_only)), (survives(_version(2)),))
                for route in ("delete", "destroy")
            ),
            Scenario(
                (*written, both_deleted, Step("kv-v2/undelete/app$n", first_only)), (_version(2).denied("deleted"),)
            ),
            Scenario(
                (
                    Step(
                        "kv-v2/config", {"cas_required": True}, undo=(write("kv-v2/config", cas_required=False),)
                    ).only("cas_required"),
                ),
                (unchecked,),
            ),
        ),
    )


def kv_extensions(_: Surroundings) -> Area:
    """The routes that only Holdfast has. None may touch another secret."""
    written = (*_two_versions("folder$n/app"), *_two_versions("folder$n/other"))
    other = tuple(survives(_version(number, "kv-v2/data/folder$n/other")) for number in (1, 2))
    current = read(
        "kv-v2/data/folder$n/other",
        inspect=lambda response: {"has changed": response.body["data"]["metadata"]["version"] != 2},
    )
    copied = read("kv-v2/data/copy$n/other").denied("a copy").fixed()
    statement = {
        "Effect": "Deny",
        "Principal": {"AWS": "arn:aws:iam::000000000000:role/x"},
        "Action": "*",
        "Resource": "*",
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": statement})
    versions = [{"version": 1, "data": {"a": "1"}}]
    transfer = {"source": "kv-v2/folder$n/app", "destination": "kv-v2/copy$n/app"}
    changes = (
        write("kv-v2/attributes/folder$n/app", enabled=False),
        write("kv-v2/import/folder$n/new", versions=versions),
        write("kv-v2/import", secrets=[{"path": "folder$n/new", "versions": versions}]),
        write("kv-v2/purge/folder$n/app"),
        write("kv-v2/resource-policy/folder$n/app", policy=policy),
        write("kv-v2/validate-resource-policy", policy=policy),
        write("kv-v2/stages/folder$n/app", stage="OLD", move_to="$version"),
        write("kv-v2/rotation/folder$n/app", after_days=30, immediately=False),
        write("kv-v2/random-password", length=8),
        write("kv-v2/restore", backup="$backup"),
        write("sys/kv/copy", **transfer),
        write("sys/kv/move", **transfer),
        write("sys/kv/restore", path="kv-v2/folder$n/app", at=lambda _: datetime.now(UTC).isoformat()),
    )
    prerequisites = {
        "kv-v2/stages/folder$n/app": (
            read("kv-v2/data/folder$n/app", body={"details": True}, saves={"version": "data.metadata.version_id"}),
        ),
        "kv-v2/restore": (
            read("kv-v2/backup/folder$n/app", saves={"backup": "data.backup"}),
            delete("kv-v2/metadata/folder$n/app"),
        ),
    }
    return Area(
        (mount("kv-v2"), write("kv-v2/rotators/default", type="password")),
        (
            *(
                Scenario(
                    (*written, *(step.fixed() for step in prerequisites.get(change.path, ())), change),
                    (*other, survives(current), copied),
                    in_vault=False,
                )
                for change in changes
            ),
            stored(
                write("kv-v2/rotators/web$n", type="postgresql", connection_url=ROTATOR_URL, hosts=["db.example.test"])
            ),
            stored(
                Step("kv-v2$n/config", {"recovery_window": "7d", "purge_protection": False, "max_versions": 5}),
                after=(mount("kv-v2$n"),),
            ),
        ),
    )


def transit(_: Surroundings) -> Area:
    setup = (
        mount("transit"),
        write("transit/keys/aes"),
        write("transit/keys/ec", type="ecdsa-p256"),
        write("transit/keys/derived", derived=True),
        Step("transit/encrypt/derived", {"plaintext": _TEXT, "context": _TEXT}, saves={"derived": "data.ciphertext"}),
        Step("transit/encrypt/aes", {"plaintext": _TEXT, "associated_data": _TEXT}, saves={"bound": "data.ciphertext"}),
        Step("transit/sign/ec", {"input": _TEXT}, saves={"signature": "data.signature"}),
        Step("transit/hmac/aes", {"input": _TEXT}, saves={"hmac": "data.hmac"}),
        write("transit/keys/exported", exportable=True, allow_plaintext_backup=True),
        read("transit/backup/exported", saves={"backup": "data.backup"}),
    )
    probes = [
        write("transit/encrypt/aes", plaintext=_TEXT),
        write("transit/datakey/wrapped/aes"),
        write("transit/decrypt/aes", ciphertext="$bound").denied("other data", associated_data=_OTHER_TEXT),
        write("transit/verify/aes", input=_OTHER_TEXT, hmac="$hmac"),
        write("transit/keys/ec/csr"),
        *(
            write(f"transit/{route}/derived", ciphertext="$derived").denied("another context", context=_OTHER_TEXT)
            for route in ("decrypt", "rewrap")
        ),
        *(write(f"transit/{route}", backup="$backup").denied("it exists") for route in ("restore", "restore/aes")),
    ]
    for suffix in ("", "/sha2-256"):
        probes += [write(f"transit/{route}{suffix}", input=_TEXT) for route in ("sign/ec", "hmac/aes", "hash")]
        probes.append(write(f"transit/verify/ec{suffix}", input=_OTHER_TEXT, signature="$signature"))
        probes.append(write(f"sys/tools/hash{suffix}", input=_TEXT))
    for suffix in ("", "/8", "/platform/8"):
        probes += [write(f"{folder}/random{suffix}") for folder in ("transit", "sys/tools")]
    key = write("transit/keys/app$n", exportable=False, allow_plaintext_backup=False)
    old = Step("transit/encrypt/app$n", {"plaintext": _TEXT}, saves={"old": "data.ciphertext"}).fixed()
    rotated = (key.fixed(), old, write(f"{key.path}/rotate"))
    minimum = write(f"{key.path}/config", min_decryption_version=2, min_encryption_version=2, deletion_allowed=False)
    forbidden = (
        read("transit/export/encryption-key/app$n").denied("export").fixed(),
        read("transit/backup/app$n").denied("backup").fixed(),
        delete(key.path).denied("deletion").fixed(),
    )
    retired = write("transit/decrypt/app$n", ciphertext="$old").denied("an old version").fixed()
    version = write("transit/versions/app$n", type="ecdsa-p256", operations=["verify"])
    sign = write("transit/jose/sign/app$n", algorithm="ES256", value="A" * 43 + "=").denied("only for verifying")
    return Area(
        setup,
        (
            Scenario((), tuple(probes)),
            Scenario((key,), forbidden),
            Scenario((*rotated, minimum), (retired, *forbidden)),
            Scenario((*rotated, minimum.fixed(), write(f"{key.path}/trim", min_available_version=2)), (retired,)),
            Scenario((version,), (sign,), in_vault=False),
            Scenario(
                (version.fixed(), write(f"{version.path}/1", operations=["verify"])), (sign.fixed(),), in_vault=False
            ),
            stored(write("transit/config/recovery", days=30)),
        ),
    )


def transform(_: Surroundings) -> Area:
    """A role may use only the transformations that allow it."""
    role = write("transform/role/web$n", transformations=["card$n"])
    other_role = at(role, "transform/role/other$n").fixed()
    card: dict[str, Any] = {"template": "builtin/creditcardnumber", "allowed_roles": ["web$n"]}
    tokenization = write("transform/transformations/tokenization/card$n", allowed_roles=["web$n"], convergent=True)
    kinds = (
        write("transform/transformation/card$n", type="fpe", tweak_source="internal", **card),
        write("transform/transformations/fpe/card$n", tweak_source="internal", **card),
        write("transform/transformations/masking/card$n", **card),
        tokenization,
    )
    encode = Step("transform/encode/web$n", {"value": _CARD}, saves={"token": "data.encoded_value"})
    denied_step = at(encode, "transform/encode/other$n").denied("another role")
    uses = [write(f"transform/{route}/other$n", value="$token") for route in ("decode", "validate", "metadata")]
    uses += [write(f"transform/{route}/other$n", value=_CARD) for route in ("tokenized", "tokens")]
    uses.append(write("transform/decode/other$n/last", value="$token"))
    return Area(
        (mount("transform"),),
        (
            *(Scenario((kind, role.fixed(), other_role), (denied_step.fixed(),), in_vault=False) for kind in kinds),
            Scenario(
                (tokenization.fixed(), role, other_role, encode),
                (denied_step, *(step.denied("another role") for step in uses)),
                in_vault=False,
            ),
            stored(write("transform/alphabet/abc$n", alphabet="abc")),
            stored(write("transform/template/ssn$n", pattern=r"(\d{9})", alphabet="builtin/numeric")),
        ),
    )


def totp(_: Surroundings) -> Area:
    guess = replace(write("totp/code/ada", code="000000"), outcome=Outcome.DIFFERS)
    return Area((mount("totp"), write("totp/keys/ada", key=KEY)), (Scenario((), (guess,)),))


AREAS = (kv, kv_extensions, transit, transform, totp)
