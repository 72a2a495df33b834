# A cluster on one machine, for trying Raftduck and for developing with it: docs/operating/compose.md.
name: raftduck

x-container: &container
  image: raftduck
  volumes: [data:/var/lib/raftduck:ro]
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]

x-process: &process
  <<: *container
  # The service `network` builds the image. Several builds of one tag at once can fail with "image already exists".
  pull_policy: never
  network_mode: service:network
  environment: &environment
    # Everybody knows this token, so with it the ports are open to this machine only.
    RAFTDUCK_TOKEN: ${RAFTDUCK_TOKEN:-local-dev-token-123}
    # What the processes know each other by is made at the first start, and lies on the volume.
    RAFTDUCK_CLUSTER_TOKEN_FILE: /var/lib/raftduck/cluster-token
    RAFTDUCK_STORES: 127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083
    RAFTDUCK_MEMORY: ${RAFTDUCK_MEMORY:-1GiB}
  tmpfs: [/tmp]
  working_dir: /tmp
  restart: on-failure
  stop_grace_period: 1m

services:
  # All others share its network: a worker keeps its address in whatever container it runs, and has the same one outside.
  network:
    <<: *container
    build: {context: ., target: runtime}
    entrypoint: [sleep, infinity]
    stop_signal: SIGKILL
    ports:
    - ${RAFTDUCK_PUBLISH:-127.0.0.1}:8080-8085:8080-8085
    - ${RAFTDUCK_PUBLISH:-127.0.0.1}:8180-8181:8180-8181
    # Without one, `up --wait` fails.
    healthcheck: {test: [CMD, sleep, "0"], interval: 5s}

  worker:
    <<: *process
    scale: 3
    volumes: [data:/var/lib/raftduck]
    environment:
      <<: *environment
      RAFTDUCK_JOIN: 127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083
    # Takes the first number that no other worker holds: its folder and its port have to stay together.
    entrypoint:
    - /bin/sh
    - -euc
    - |
      umask 077
      cd /var/lib/raftduck
      exec 8>lock
      flock 8
      [ -s cluster-token ] || cat /proc/sys/kernel/random/uuid >cluster-token
      exec 8>&-
      number=1
      until exec 9>worker-$$number.lock && flock --nonblock 9; do number=$$((number + 1)); done
      port=$$((8080 + number))
      echo $$port >/tmp/port
      # No partition has two copies in one zone, so all but three workers may go at once.
      [ $$number -le 3 ] || export RAFTDUCK_ZONE=beyond-three
      exec raftduck worker --data "$$PWD/worker-$$number" --listen 0.0.0.0:$$port --advertise 127.0.0.1:$$port
    healthcheck:
      test: raftduck health --port $$(cat /tmp/port)
      interval: 5s

  # Makes a cluster of the first three workers. Once there is one, it changes nothing.
  bootstrap:
    <<: *process
    environment:
      <<: *environment
      RAFTDUCK_CLUSTER_UUID: 7b1f6d0e-3c52-4f0b-9c0a-5d8e2a94c613
    entrypoint:
    - /bin/sh
    - -euc
    - |
      tries=0
      until [ -s "$$RAFTDUCK_CLUSTER_TOKEN_FILE" ] || [ $$tries = 100 ]; do tries=$$((tries + 1)); sleep 0.1; done
      exec raftduck bootstrap
    restart: "no"
    healthcheck: {disable: true}
    depends_on: [worker]

  control:
    <<: *process
    volumes:
    - data:/var/lib/raftduck:ro
    - exports:/var/lib/raftduck-exports
    # For queries that exceed the memory: up to 4 GiB, and a tenth of the disk. /tmp is in memory.
    - spill:/var/lib/raftduck-spill
    environment:
      <<: *environment
      RAFTDUCK_POSTGRES_LISTEN: 0.0.0.0:8180
      RAFTDUCK_FLIGHT_LISTEN: 0.0.0.0:8181
    command: [control, --exports, /var/lib/raftduck-exports, --spill-folder, /var/lib/raftduck-spill]
    healthcheck:
      test: raftduck health --port 8080
      interval: 5s
    # Not required: two of three workers are enough to serve, while bootstrap waits for all and then fails.
    depends_on:
      bootstrap: {condition: service_completed_successfully, required: false}

volumes:
  data:
  exports:
  spill:
