"""Name resolution and TCP connections that tolerate a dead name server or a dead address."""
