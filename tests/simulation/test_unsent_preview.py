"""A preview of `unsent apply` changes nothing, whichever method requests it."""

import pytest
from support.virtual.simulated_sites import DR, Site, run_sites


@pytest.mark.parametrize("operation", ["read", "update"])
def test_forced_preview_changes_nothing(operation: str) -> None:
    async def run(london: Site, paris: Site) -> None:
        await london.put("shared")
        await paris.follow(london)
        london.disconnect(paris)
        await london.put("london")
        await paris.recover(f"{DR}/secondary/promote")
        await paris.put("paris")
        london.cluster.network.cut.clear()
        await london.until(lambda status: status["has_unsent"] and status.get("whole"))

        forced = {"path": "secret/x", "force": True}
        preview = await london.cluster.request(
            operation, f"{DR}/unsent", forced | {"preview": True}, token=london.token
        )
        assert [change["path"] for change in preview.data["applied"]] == ["secret/x"]
        assert await paris.get() == "paris"
        await london.write(f"{DR}/unsent", **forced)
        assert await paris.get() == "london"

    run_sites(run)
