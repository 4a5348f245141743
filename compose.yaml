# Five nodes in three zones, and a cluster made of them once all are up.
#
#   docker compose up -d            or docker-compose
#   docker compose exec n1 starling cluster status
#   docker compose exec n1 starling put carts alice '3 apples'
#   curl http://127.0.0.1:7480/buckets/carts/keys/alice
#   docker compose kill n2
#
# Ports are published on this machine's loopback only: this cluster is open (docs/guide/security.md turns TLS on).

x-node: &node
  image: starling
  restart: unless-stopped
  stop_grace_period: 30s
  # A node derives its caches and budgets from this limit. It needs at least 256m.
  mem_limit: 1g
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: [/tmp]

services:
  n1:
    <<: *node
    build: .
    hostname: n1
    environment: &settings
      # Everybody who reaches a node may do everything. Remove this line before you publish a port beyond loopback.
      STARLING_TLS: "off"
      STARLING_SEEDS: n1:7401,n2:7401,n3:7401
      STARLING_NAME: n1
      STARLING_ADVERTISE: n1:7401
      STARLING_ZONE: z1
    ports: ["127.0.0.1:7401:7401", "127.0.0.1:7480:7480"]
    volumes: ["n1:/var/lib/starling"]
  n2:
    <<: *node
    hostname: n2
    environment: {<<: *settings, STARLING_NAME: n2, STARLING_ADVERTISE: "n2:7401", STARLING_ZONE: z2}
    volumes: ["n2:/var/lib/starling"]
  n3:
    <<: *node
    hostname: n3
    environment: {<<: *settings, STARLING_NAME: n3, STARLING_ADVERTISE: "n3:7401", STARLING_ZONE: z3}
    volumes: ["n3:/var/lib/starling"]
  n4:
    <<: *node
    hostname: n4
    environment: {<<: *settings, STARLING_NAME: n4, STARLING_ADVERTISE: "n4:7401", STARLING_ZONE: z1}
    volumes: ["n4:/var/lib/starling"]
  n5:
    <<: *node
    hostname: n5
    environment: {<<: *settings, STARLING_NAME: n5, STARLING_ADVERTISE: "n5:7401", STARLING_ZONE: z2}
    volumes: ["n5:/var/lib/starling"]

  # Ends once the cluster has these members. To add a node, add its service and its volume, put its name into the list, and run
  # `docker compose up -d`. To remove a node, take its name out of the list, run the same command, and delete the node's
  # service after `init` has succeeded. With real data, drop `--init` after the first start, so that lost volumes are noticed.
  init:
    image: starling
    entrypoint: [starling, --node, "n1:7401"]
    command: [cluster, apply, --init, n1, n2, n3, n4, n5]
    healthcheck:
      disable: true
    depends_on:
      n1: {condition: service_healthy}
      n2: {condition: service_healthy}
      n3: {condition: service_healthy}
      n4: {condition: service_healthy}
      n5: {condition: service_healthy}

volumes: {n1: {}, n2: {}, n3: {}, n4: {}, n5: {}}
