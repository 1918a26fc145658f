"""Random histories of logins, tokens and transit keys, on Holdfast and on Vault. See `make compare-histories`."""

from collections import Counter
from collections.abc import Iterator

import pytest
from support.differential.known import load_known
from support.differential.servers import prepare_cluster
from support.histories.directories import Directory, start_active_directory, start_openldap
from support.histories.entities import Entities
from support.histories.history import History, prepare
from support.histories.judge import Diverged, Judge
from support.histories.products import Pair, Products, connect_products, start_products, succeeded
from support.histories.provider import Provider, start_provider
from support.histories.transit import SEEDS_PER_ROUND, TransitHistory
from support.processes.command import Holdfast
from support.processes.running import running_cluster
from support.pytest_plugins.prerequisites import require
from support.seeds import sample_seeds, select_seeds
from support.vault.vault_snapshots import raft_vault

pytestmark = pytest.mark.slow

SEEDS = select_seeds(3)
"""Every fourth seed uses Active Directory, which takes too long to start for CI."""

TRANSIT_SEEDS = select_seeds(SEEDS_PER_ROUND)

SEEDS_PER_IMPORT = 4 * SEEDS_PER_ROUND

RELEASE_SEEDS = range(1, 201)
"""With these seeds the module reaches every listed difference, so it then fails if one no longer occurs."""


@pytest.fixture(scope="module")
def products() -> Iterator[Products]:
    with start_products() as products:
        prepare(products)
        products.disconnect()
        yield products


@pytest.fixture(scope="module")
def provider() -> Iterator[Provider]:
    with start_provider() as provider:
        yield provider


@pytest.fixture(scope="module")
def openldap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Directory]:
    with start_openldap(tmp_path_factory.mktemp("slapd")) as directory:
        yield directory


@pytest.fixture(scope="module")
def active_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Directory]:
    with start_active_directory(tmp_path_factory.mktemp("samba")) as directory:
        yield directory


@pytest.fixture(scope="module")
def judge() -> Iterator[Judge]:
    judge = Judge(load_known("histories"))
    yield judge
    accepted = Counter(difference.field for _, difference in judge.accepted.elements())
    print(f"\nrequests, by success: {sorted(judge.outcomes.items())}\nlisted differences: {accepted.most_common()}")
    if judge.completed_seeds.issuperset(RELEASE_SEEDS):
        assert not judge.unobserved()


@pytest.mark.parametrize("seed", sample_seeds(SEEDS, in_ci=1))
def test_history_matches_vault(
    seed: int, products: Products, provider: Provider, judge: Judge, request: pytest.FixtureRequest
) -> None:
    directory = request.getfixturevalue("openldap" if seed % 4 else "active_directory")
    History(seed, products, judge).run(directory, provider)
    judge.completed_seeds.add(seed)


def test_only_vault_keeps_a_group_that_logins_named_twice(products: Products, provider: Provider, judge: Judge) -> None:
    """Few random histories reach this listed difference."""
    entities = Entities(products, judge)
    products.write("sys/auth/twice", type="jwt")
    products.write("auth/twice/config", oidc_discovery_url=provider.url)
    products.write(
        "auth/twice/role/a", role_type="jwt", user_claim="sub", groups_claim="groups", bound_audiences="post"
    )
    accessor = products.require("GET", "sys/auth/twice").field("data", "accessor")
    entities.groups["twice"] = products.write("identity/group", name="twice", type="external").field("data", "id")
    products.write("identity/group-alias", name="dev", mount_accessor=accessor, canonical_id=entities.groups["twice"])

    def log_in(*groups: str) -> None:
        provider.set_claims("ada", id_token={"groups": groups}, userinfo={})
        responses = products.write("auth/twice/login", role="a", jwt=provider.issue_id_token("ada"))
        entity = responses.field("auth", "entity_id")
        entities.pair("POST auth/twice/login", entity, ())
        entities.compare_memberships("POST auth/twice/login", entity, ())

    for _ in range(2):
        log_in("dev", "dev")
    with pytest.raises(Diverged):
        log_in()
    log_in()


def mount_transit(products: Products) -> None:
    products.disconnect()
    products.write("sys/mounts/transit", type="transit")
    for _ in range(5):  # on a busy machine, generating the key can exceed a request's timeout
        if all(map(succeeded, products.send("GET", "transit/wrapping_key"))):
            break
    products.disconnect()


def compare_transit(program: str, seeds: range) -> None:
    """Run the histories, restart Vault, and import its snapshot into a new cluster."""
    with raft_vault(program) as vault:
        with (
            running_cluster(1, prepare_cluster) as running,
            connect_products(running, vault.url, Pair(running.token, vault.token)) as products,
        ):
            mount_transit(products)
            histories = [TransitHistory(seed, products) for seed in seeds]
            for history in histories:
                history.run()
        vault.stop()
        vault.start(program)
        snapshot = vault.save_snapshot(vault.directory / "vault.snap")
        with (
            running_cluster(1, prepare_cluster) as target,
            connect_products(target, vault.url, Pair(vault.token, vault.token)) as products,
        ):
            Holdfast(target)("migrate vault-snapshot", str(snapshot), stdin="\n".join(vault.keys))
            for history in histories:
                history.check_import(products)


@pytest.mark.parametrize("first", sample_seeds(TRANSIT_SEEDS[::SEEDS_PER_IMPORT], in_ci=0))
def test_transit_histories_match_vault(first: int) -> None:
    compare_transit(require("vault"), range(first, TRANSIT_SEEDS.stop)[:SEEDS_PER_IMPORT])


@pytest.mark.exhaustive
@pytest.mark.parametrize("version", ["1.19", "2.0"])
def test_transit_histories_match_other_versions(version: str) -> None:
    compare_transit(require(f"vault-{version}"), range(1, SEEDS_PER_IMPORT + 1))
