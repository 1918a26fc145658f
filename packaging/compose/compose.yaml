# One durable node: see docs/recipes/docker.md.
name: holdfast

services:
  holdfast:
    # The name of the image that `make dist` builds. No registry has it, so it is never pulled.
    image: localhost/holdfast:0.10.0
    pull_policy: never
    container_name: holdfast-node
    # The first start writes the configuration and the certificates to the volume. Later ones keep them.
    entrypoint:
      - sh
      - -ec
      - |
        /usr/share/holdfast/single-node/prepare -b 0.0.0.0:8200 -n holdfast \
          -d /var/lib/holdfast/data -s /var/lib/holdfast/snapshots /var/lib/holdfast/config
        exec holdfastd --config /var/lib/holdfast/config/node.yaml
    environment:
      # For the commands `holdfast` and `vault` in the container.
      VAULT_CACERT: /var/lib/holdfast/config/tls/ca.crt
      HOME: /tmp  # `holdfast login` saves its token in memory, not on the volume
    # Healthy means unsealed. The engine does not restart an unhealthy container.
    healthcheck:
      test: [CMD, holdfast, status]
      interval: 15s
      timeout: 10s
    ports: ["127.0.0.1:8200:8200"]
    volumes: ["data:/var/lib/holdfast"]
    tmpfs: ["/tmp:size=64m,mode=1777"]
    restart: always
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    # Equal limits keep the keys out of swap.
    mem_limit: 2g
    memswap_limit: 2g

volumes:
  data:
    name: holdfast-node
