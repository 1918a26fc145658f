"""Generated join lists, growth, lost volumes and target states. `make simulate-founding` runs more seeds.

No second cluster gets keys while a volume or a backup survives, and an acknowledged write survives any minority's loss.
"""

import asyncio
import random
import shutil
from pathlib import Path

import pytest
from support.seeds import select_seeds
from support.virtual.founding import FOUNDING_S, Site, new_site
from support.virtual.virtual_time import virtual


async def check_nobody_founds(site: Site, cluster_id: str = "") -> None:
    await asyncio.sleep(FOUNDING_S)
    for number in site.running:
        status = await site.read_status(number)
        assert status["cluster_id"] in ("", cluster_id), f"n{number} has founded a cluster"


def block_target(site: Site, rng: random.Random, number: int) -> Path:
    """Put a backup into a node's target, or make it unusable. Return the file that does so."""
    share = site.folder / f"share-{number}"
    shutil.rmtree(share, ignore_errors=True)
    file = rng.choice([share, share / "backups", share / "backups" / "old.hfsnap"])
    print("blocked target:", file)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.touch()
    return file


async def start_in_any_order(site: Site, rng: random.Random, numbers: list[int]) -> None:
    for number in rng.sample(numbers, len(numbers)):
        await site.start(number)
        await asyncio.sleep(rng.choice([0, 0.3, 3]))


async def lose_minority(site: Site, rng: random.Random, first: int) -> None:
    others = [number for number in site.running if number != first]
    lost = [first, *rng.sample(others, rng.randrange((len(site.running) - 1) // 2))]
    print("lost minority:", lost)
    await site.lose(*lost)
    await asyncio.sleep(rng.choice([0, 5]))
    await start_in_any_order(site, rng, lost)
    await site.wait_ready(first)
    await site.check_write_is_served()


@pytest.mark.parametrize("seed", select_seeds(2))
@virtual
async def test_lost_volumes_never_cause_a_second_cluster(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    everyone = list(range(rng.choice([2, 3, 3, 3, 4, 5])))
    founders = everyone[: rng.choice([1, 1, 2, 3, 3])]
    later = everyone[len(founders) :]
    setting = rng.choice(["retry_join", "initial_members"])
    async with new_site(tmp_path, len(everyone), seed) as site:
        for number in everyone:
            listed = founders if number in founders else rng.choice([[0], founders, everyone, [0, number]])
            site.list_nodes(number, setting if number in founders else "retry_join", *listed)
            site.files[number]["snapshots"] = {"target": f"share-{number}/backups"}
            print(f"n{number}:", site.files[number]["cluster"])

        blocker = block_target(site, rng, rng.choice(founders)) if rng.random() < 0.3 else None
        await start_in_any_order(site, rng, founders)
        if blocker:
            await check_nobody_founds(site)
            blocker.unlink()
        first = await site.write_at_first_ready()
        cluster_id = (await site.read_status(first))["cluster_id"]
        if len(founders) >= 3:
            await lose_minority(site, rng, first)

        await start_in_any_order(site, rng, later)
        await site.wait_all_vote()
        if later and len(everyone) >= 3:
            await lose_minority(site, rng, rng.choice([0, *everyone]))

        survivors = rng.sample(everyone, rng.choice([0, 1, 1, len(everyone) // 2]))
        print("survivors:", survivors)
        lost = [number for number in everyone if number not in survivors]
        await site.lose(*lost)
        if not survivors:
            block_target(site, rng, rng.choice(founders))
        await start_in_any_order(site, rng, lost)
        await check_nobody_founds(site, cluster_id)
