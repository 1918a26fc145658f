"""An adopted FPE key keeps the history of its templates."""

import pytest
from support.node.failover import Failover
from support.virtual.restored_sites import REPAIR, read, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.engines.transform import TransformEngine
from holdfast.proto.errors import FailedPrecondition

TEMPLATE = "transform/template/t"
ORIGINAL = {"pattern": r"(\d{8})"}
CONFLICTING = {"pattern": r"\d(\d{7})"}
WRITES = (
    (TEMPLATE, ORIGINAL),
    ("transform/transformations/fpe/x", {"template": "t"}),
    (TEMPLATE, {"pattern": r"#(\d{9})"}),
)


async def test_history_is_adopted_after_a_failover() -> None:
    sites = await Failover.start()
    await sites.london.ask("update", "sys/mounts/transform", {"type": "transform"})
    await sites.london.ask("update", "transform/role/r", {"transformations": "x"})
    await sites.promote()
    for path, data in WRITES:
        await sites.london.ask("update", path, data)
    await sites.unsent.apply("transform")
    with pytest.raises(FailedPrecondition, match="transformation x would"):
        await sites.paris.ask("update", TEMPLATE, CONFLICTING)
    await sites.paris.ask("update", TEMPLATE, ORIGINAL)


@pytest.mark.parametrize("saved_writes", [0, 2])
def test_history_is_adopted_after_a_restore(saved_writes: int) -> None:
    async def scenario(site: Site) -> None:
        await site.write("sys/mounts/transform", type="transform")
        for path, data in WRITES[:saved_writes]:
            await site.write(path, **data)
        snapshot = await save(site)
        for path, data in WRITES[saved_writes:]:
            await site.write(path, **data)
        await restore(site, snapshot)
        ids = [entry["id"] for entry in (await read(site, REPAIR))["differences"]]
        await site.write(f"{REPAIR}/apply", ids=ids, adopt_keys=True)
        for conflicting in (CONFLICTING, {"pattern": r"#\d(\d{8})"}):
            with pytest.raises(FailedPrecondition, match="transformation x would"):
                await site.write(TEMPLATE, **conflicting)
        await site.write(TEMPLATE, **ORIGINAL)

    run_with_plugins(scenario, TransformEngine)


@pytest.mark.parametrize("template", ["t", "other"])
async def test_shared_key_learns_the_templates_of_the_old_primary(template: str) -> None:
    longer = {"pattern": r"(\d{8,9})"}
    sites = await Failover.start()
    await sites.london.ask("update", "sys/mounts/transform", {"type": "transform"})
    for path, data in WRITES[:2]:
        await sites.london.ask("update", path, data)
    await sites.promote()
    await sites.london.ask("update", f"transform/template/{template}", longer)
    await sites.london.ask("update", "transform/transformation/x", {"template": template})
    await sites.unsent.apply("transform")
    with pytest.raises(FailedPrecondition, match="transformation x would"):
        await sites.paris.ask("update", TEMPLATE, {"pattern": r"(\d{8})\d?"})
    await sites.paris.ask("update", TEMPLATE, longer)
