# Three nodes on one machine, without TLS and users: docker compose up --detach --wait
# Keep the ports on 127.0.0.1. Other machines need TLS and a user: docs/operate/docker.md, "Serve other machines".
name: ringhold

x-node: &node
  image: ringhold:0.13.0
  pull_policy: never # the service `secret` builds it
  depends_on:
    secret:
      condition: service_completed_successfully
  restart: on-failure # a node that has been removed exits with 0, and would come back as a new one
  mem_limit: 1g # a node takes its memory budget from this

x-settings: &settings
  RINGHOLD_SEEDS: node-1:50052,node-2:50052,node-3:50052
  RINGHOLD_BOOTSTRAP_EXPECT: "3"
  RINGHOLD_CLUSTER_SECRET_FILE: /run/secrets/ringhold/cluster-secret
  RINGHOLD_ENGINE: rocksdb
  # Who needs no token while there are no users. `gateway` is whoever Docker relays to a published port, which on
  # 127.0.0.1 is every user of a Linux host. Other containers, and clients of Docker Desktop, need a token or `everyone`.
  RINGHOLD_TRUST: gateway

services:
  # Creates the cluster secret once. In a volume it belongs to the image's user, unlike a file of the host.
  secret:
    image: ringhold:0.13.0
    build: .
    pull_policy: build
    network_mode: none
    entrypoint: [sh, -euc]
    command:
      - umask 077; test -s /data/cluster-secret || od -An -v -tx1 -N32 /dev/urandom | tr -d ' \n' >/data/cluster-secret
    healthcheck:
      disable: true
    volumes: [secret:/data]

  node-1:
    <<: *node
    hostname: node-1
    environment:
      <<: *settings
      RINGHOLD_NAME: node-1
      RINGHOLD_ADVERTISE_GRPC: node-1:50051
      RINGHOLD_ADVERTISE_HTTP: node-1:50052
    ports: ["127.0.0.1:50051:50051", "127.0.0.1:50052:50052"]
    volumes: [node-1:/data, secret:/run/secrets/ringhold:ro]

  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *settings
      RINGHOLD_NAME: node-2
      RINGHOLD_ADVERTISE_GRPC: node-2:50051
      RINGHOLD_ADVERTISE_HTTP: node-2:50052
    ports: ["127.0.0.1:50053:50051", "127.0.0.1:50054:50052"]
    volumes: [node-2:/data, secret:/run/secrets/ringhold:ro]

  node-3:
    <<: *node
    hostname: node-3
    environment:
      <<: *settings
      RINGHOLD_NAME: node-3
      RINGHOLD_ADVERTISE_GRPC: node-3:50051
      RINGHOLD_ADVERTISE_HTTP: node-3:50052
    ports: ["127.0.0.1:50055:50051", "127.0.0.1:50056:50052"]
    volumes: [node-3:/data, secret:/run/secrets/ringhold:ro]

volumes:
  secret:
  node-1:
  node-2:
  node-3:
