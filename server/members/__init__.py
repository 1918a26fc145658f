"""The calls between the members of a cluster, other than those of Raft and the seal."""
