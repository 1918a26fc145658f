"""The upgrade from the last release's chart and image, and its rollback, under client traffic."""

from support.released import LAST_RELEASE

import holdfast
from pods.release import AGE_SEAL, RELEASED_CHART, Release


def check_version(release: Release, version: str) -> None:
    for pod in release.pod_names():
        assert version in release.run(f"kubectl exec {pod} -- holdfastd --version")


def test_upgrade_and_rollback(release: Release) -> None:
    release.install(AGE_SEAL | {"image": {"tag": "released"}}, chart=RELEASED_CHART)
    release.initialize()
    release.unseal()
    release.wait_until_healthy()
    release.run("vault kv put secret/app release=last")

    with release.traffic():
        release.upgrade({"image": {"tag": "current"}})
    check_version(release, holdfast.__version__)
    release.run("vault kv put secret/app release=current")

    with release.traffic():
        release.roll_back()
    check_version(release, LAST_RELEASE)
    assert release.run("vault kv get -field=release -version=1 secret/app") == "last"
    assert release.run("vault kv get -field=release secret/app") == "current"
