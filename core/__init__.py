"""The request path: seal check, authentication, authorization, audit, routing, handler and Raft proposal."""
