# Three nodes on one machine, each both broker and controller. Load or build the image as docs/containers.md
# describes, and run `docker compose up -d`.
#
# Clients on the host connect to localhost:9092, containers of this project to millstream-1:9092. Metrics are on
# ports 9644 to 9646. `docker compose logs millstream-1 | grep 'console at'` shows the link that opens the console.
# No listener has encryption or authentication: see docs/security.md.
name: millstream

x-node: &node
  image: millstream:0.1.7
  pull_policy: never
  restart: unless-stopped
  ulimits:
    nofile: 524288
  # A clean shutdown syncs the logs.
  stop_grace_period: 5m
  configs:
    - source: server
      target: /etc/millstream/server.properties
  healthcheck:
    test: [CMD, millstream, cluster, quorum, --timeout, "3"]
    interval: 10s
    timeout: 5s
    start_period: 1m

services:
  millstream-1:
    <<: *node
    command:
      - --override=node.id=1
      - --override=advertised.listeners=INTERNAL://millstream-1:9092,HOST://localhost:9092
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:9644:9644"]
    volumes: ["data-1:/var/lib/millstream"]
  millstream-2:
    <<: *node
    command:
      - --override=node.id=2
      - --override=advertised.listeners=INTERNAL://millstream-2:9092,HOST://localhost:9093
    ports: ["127.0.0.1:9093:19092", "127.0.0.1:9645:9644"]
    volumes: ["data-2:/var/lib/millstream"]
  millstream-3:
    <<: *node
    command:
      - --override=node.id=3
      - --override=advertised.listeners=INTERNAL://millstream-3:9092,HOST://localhost:9094
    ports: ["127.0.0.1:9094:19092", "127.0.0.1:9646:9644"]
    volumes: ["data-3:/var/lib/millstream"]

volumes:
  data-1:
  data-2:
  data-3:

configs:
  server:
    content: |
      process.roles=broker,controller
      controller.quorum.voters=1@millstream-1:9093,2@millstream-2:9093,3@millstream-3:9093
      listeners=INTERNAL://:9092,HOST://:19092,CONTROLLER://:9093
      listener.security.protocol.map=INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      inter.broker.listener.name=INTERNAL
      controller.listener.names=CONTROLLER
      millstream.metrics.listener=0.0.0.0:9644
      log.dirs=/var/lib/millstream
      default.replication.factor=3
      min.insync.replicas=2
      # The nodes share the machine's cores.
      num.shards=1
