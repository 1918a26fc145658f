"""Random histories of accounts, entities and removals, judged from outside after each step.

`model.py` says who should have access, `history.py` takes the steps and judges them, and `deployments.py` has the
clusters on which they run.
"""
