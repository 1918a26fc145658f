"""For random policies, tokens and their descendants, every API decides as the reference model does."""

import time
from collections import Counter
from typing import Any

import pytest
from support.access_cases.apis import APIS, has_capability
from support.access_cases.cases import Case, create_tokens, draw_case, prepare_server
from support.models.naive_access import Mode, allows
from support.node.core_node import CoreNode
from support.seeds import sample_seeds, select_seeds

CASES_PER_SEED = 12


async def check_case(node: CoreNode, case: Case, tokens: list[dict[str, Any]], mode: Mode) -> Counter[bool]:
    """Return how many of a case's requests were allowed and denied."""
    has_conditions = any(rule.is_unmet for rules in case.policies for rule in rules)
    apis = APIS if has_conditions else APIS | {"capabilities": has_capability}
    outcomes = Counter[bool]()
    for index, (holder, auth) in enumerate(zip(case.holders(), tokens, strict=True)):
        await node.ask("update", f"secret/data/{case.secret}", {"data": {"value": "old"}})
        for probe in case.probes:
            expected = allows(holder, *probe, mode)
            answers = {name: await api(node, auth, probe) for name, api in apis.items()}
            wrong = [name for name, answer in answers.items() if answer not in (None, expected)]
            assert not wrong, f"token {index}, {probe}: the model says {expected}, unlike {wrong}\n{case.describe()}"
            outcomes[expected] += 1
    return outcomes


@pytest.mark.parametrize("mode", Mode, ids=lambda mode: mode.name.lower())
@pytest.mark.parametrize("seed", sample_seeds(select_seeds(10), in_ci=1))
async def test_every_api_agrees_with_the_model(seed: int, mode: Mode) -> None:
    node = CoreNode()
    node.time = time.time()  # AWS requests are signed with the real clock
    await node.bootstrap()
    setting = {"enabled": mode is not Mode.OFF, "strict_rules": mode is Mode.STRICT_RULES}
    await node.ask("update", "sys/config/vault-mode", setting)

    async def write(path: str, data: dict[str, Any], token: str) -> dict[str, Any]:
        return (await node.respond("update", path, data, token=token or node.token)).auth or {}

    await prepare_server(write)
    outcomes = Counter[bool]()
    first = (seed * len(Mode) + mode.value) * CASES_PER_SEED
    for case in map(draw_case, range(first, first + CASES_PER_SEED)):
        outcomes += await check_case(node, case, await create_tokens(case, write), mode)
    assert min(outcomes[True], outcomes[False]) > outcomes.total() / 12, "the cases hardly test one of the outcomes"
