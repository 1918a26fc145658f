"""Repeats a logged request with the same parameter names. The log hides their values, so samples replace them."""

from collections.abc import Callable, Mapping
from typing import Any

from holdfast.client.migration.rehearsal.coverage import Outcome, Status
from holdfast.client.migration.rehearsal.execution.api import Rejected
from holdfast.client.migration.rehearsal.execution.trial import Trial
from holdfast.client.migration.rehearsal.uses import Use

Sample = Callable[[Trial, Use], Mapping[str, Any]]
"""Returns a value that the role or key allows for each parameter that it can."""


def repeat(trial: Trial, use: Use, sample: Sample) -> Outcome:
    """Send a request that has the logged parameters and no others."""
    samples: dict[str, Any] = {}
    try:
        samples |= sample(trial, use)
        if use.batch:
            item = {name: samples[name] for name in use.batch.parameters & samples.keys()}
            invalid = {name: value if name == "context" else "!" for name, value in item.items()}
            samples["batch_input"] = [item, invalid] if use.batch.has_invalid_item else [item]
        data = {name: samples[name] for name in use.parameters & samples.keys()}
        response = trial.write(f"{use.action}/{trial.name}", **data)
        error = response["data"]["batch_results"][0].get("error") if use.batch else None
    except Rejected as rejection:
        error = str(rejection)
    if error:
        return Outcome(Status.DIFFERENT, f"Vault served {use}, and Holdfast rejects it: {error}")
    if untried := sorted(use.names - samples.keys()):
        return Outcome(Status.AUTHORIZED, f"it was repeated without {', '.join(untried)}")
    return Outcome(Status.EXECUTED)
