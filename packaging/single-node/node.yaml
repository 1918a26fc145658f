# One durable node. docs/getting-started/single-node.md explains how to choose an address and how to add nodes.
node_id: node-1
data_dir: "/var/lib/holdfast"

api:  # for clients
  bind: "127.0.0.1:8200"
  advertise: &api_address "127.0.0.1:8200"
  tls: &tls  # paths are relative to this file
    cert_file: tls/node-1.crt
    key_file: tls/node-1.key
    ca_file: tls/ca.crt

cluster:  # for other nodes
  bind: "127.0.0.1:8201"
  advertise: &cluster_address "127.0.0.1:8201"
  tls: *tls
  initial_members: [{node_id: node-1, cluster_address: *cluster_address, api_address: *api_address}]

snapshots:
  target: "/var/backups/holdfast"
  interval: 6h
  keep: 28
