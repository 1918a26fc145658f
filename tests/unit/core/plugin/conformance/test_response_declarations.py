"""Engines declare the fields of their responses. The cases are the responses to their conformance samples."""

import re
from collections.abc import Iterator
from typing import Any

import pytest
from support.samples import core as core_samples
from support.samples import engines as samples
from support.samples.aws import AWS
from support.samples.database import DATABASE
from support.samples.gcp import GCP_ACCOUNTS
from support.samples.kubernetes import KUBERNETES_TOKENS
from support.samples.ldap import LDAP_ACCOUNTS
from support.samples.pki import PKI
from support.samples.rabbitmq import RABBITMQ
from support.samples.ssh import SSH
from support.samples.totp import TOTP
from support.samples.transform import TRANSFORM
from support.samples.transit import TRANSIT

from holdfast.core.plugin import Operation
from holdfast.core.plugin.conformance import Conformance
from holdfast.core.plugin.presentation import presentation_of

KITS = (
    *(samples.USERPASS, samples.APPROLE, samples.JWT, samples.KUBERNETES, samples.LDAP, samples.CERT, samples.AWS),
    *(samples.AZURE, samples.GCP, samples.KERBEROS, samples.GITHUB, samples.RADIUS),
    *(AWS, DATABASE, GCP_ACCOUNTS, KUBERNETES_TOKENS, LDAP_ACCOUNTS, PKI, RABBITMQ, SSH, TOTP, TRANSFORM, TRANSIT),
    *(core_samples.IDENTITY, core_samples.QUOTAS),
)
SECRET_NAME = re.compile(r"(\w+_)?(secret(_id|_key)?|password|token|private_key(_data)?|plaintext|code)|backup|keys")

pytestmark = pytest.mark.parametrize("kit", KITS, ids=lambda kit: type(kit._trial.factory()).__name__)


def returned_fields(kit: Conformance) -> Iterator[tuple[str, Any]]:
    """Yield the response fields that are neither a stored object's parameters nor the keys of a list."""
    trial = kit._trial
    engine = trial.factory()
    for sample, outcome in zip(trial.samples, trial.plain.outcomes, strict=True):
        spec, operation, _ = trial.match(engine, sample)
        keyed_by_account = spec.pattern == "library/{name...}/status"
        if not outcome.response or operation.imports or not operation.presentation.has_form or keyed_by_account:
            continue
        known = {"keys"} if Operation.LIST in spec.operations else set()
        if Operation.READ in spec.operations:
            known |= {name for one in spec.operations.values() for name in one.fields}
        yield from ((name, value) for name, value in (outcome.response.data or {}).items() if name not in known)


def test_returned_fields_are_declared(kit: Conformance) -> None:
    declared = {one.name for one in presentation_of(kit._trial.factory()).response_fields}
    assert not {name for name, _ in returned_fields(kit)} - declared


def test_secret_fields_are_not_public(kit: Conformance) -> None:
    public = {one.name for one in presentation_of(kit._trial.factory()).response_fields if one.public}
    assert not list(filter(SECRET_NAME.fullmatch, public))
    assert not public & {name for name, value in returned_fields(kit) if "PRIVATE KEY" in str(value)}


def test_declared_lists_exist(kit: Conformance) -> None:
    engine = kit._trial.factory()
    lists = {spec.pattern.removesuffix("/{name...}") for spec in engine.paths() if Operation.LIST in spec.operations}
    declared = presentation_of(engine)
    assert {declared.main_list, *declared.hidden_lists} <= {"", *lists}
