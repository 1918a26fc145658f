"""`strict_requests`: the cluster setting that rejects the spellings that an empty variable also produces."""
