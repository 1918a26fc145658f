"""`holdfast-bench`, also as `python -m holdfast.benchmarks`. See DESIGN.md."""

import signal
import sys

import click

from holdfast.benchmarks.access_review import access_review
from holdfast.benchmarks.agent import agent
from holdfast.benchmarks.audit_search import audit_search
from holdfast.benchmarks.browsing import browse
from holdfast.benchmarks.calls.command import calls
from holdfast.benchmarks.consensus import consensus
from holdfast.benchmarks.events import events
from holdfast.benchmarks.fleet.command import fleet
from holdfast.benchmarks.footprint import footprint
from holdfast.benchmarks.isolation.command import isolation
from holdfast.benchmarks.notifications import notifications
from holdfast.benchmarks.overload import overload
from holdfast.benchmarks.publish.command import publish
from holdfast.benchmarks.removal import removal
from holdfast.benchmarks.replay.command import replay
from holdfast.benchmarks.replication import replication
from holdfast.benchmarks.requests import requests
from holdfast.benchmarks.results import results
from holdfast.benchmarks.run import run
from holdfast.benchmarks.scale import scale
from holdfast.benchmarks.sites.command import sites
from holdfast.benchmarks.stalls import stalls
from holdfast.benchmarks.summary import summary
from holdfast.benchmarks.vault_snapshot.command import vault_snapshot


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def main() -> None:
    """Measure Holdfast on this machine. Results depend on the machine, so compare only runs made together.

    \b
    Examples:
      holdfast-bench fleet
      holdfast-bench publish
      holdfast-bench sites
      holdfast-bench run
      holdfast-bench run get put --server holdfast --server holdfast@HEAD~1
      holdfast-bench calls
      holdfast-bench scale --secrets 100000
      holdfast-bench footprint
      holdfast-bench browse
      holdfast-bench requests
      holdfast-bench events
      holdfast-bench notifications
      holdfast-bench agent
      holdfast-bench stalls
      holdfast-bench isolation
      holdfast-bench audit-search
      holdfast-bench access-review
      holdfast-bench removal
      holdfast-bench consensus --format=json
      holdfast-bench replication --secrets 100000
      holdfast-bench vault-snapshot
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # nodes and folders are cleaned up


main.add_command(fleet)
main.add_command(sites)
main.add_command(run)
main.add_command(calls)
main.add_command(scale)
main.add_command(footprint)
main.add_command(browse)
main.add_command(publish)
main.add_command(results)
main.add_command(summary)
main.add_command(requests)
main.add_command(consensus)
main.add_command(overload)
main.add_command(replication)
main.add_command(events)
main.add_command(notifications)
main.add_command(agent)
main.add_command(stalls)
main.add_command(isolation)
main.add_command(audit_search)
main.add_command(access_review)
main.add_command(removal)
main.add_command(vault_snapshot)
main.add_command(replay)

if __name__ == "__main__":
    main()
