"""The folders in which several packages store what the removal of a person needs (`core/removal/DESIGN.md`).

All namespaces share them, so that a leader need not visit each. Neither a failover nor a restore compares them.
"""

from holdfast.core.mounts.scope import ROOT

STATE_NAME = "removal-state"

SHARED_STATE = ROOT.shared(STATE_NAME)
LOCAL_STATE = ROOT.local(STATE_NAME)
