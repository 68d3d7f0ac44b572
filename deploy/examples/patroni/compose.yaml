# PostgreSQL that survives the loss of any one of three hosts. See docs/deploy/postgresql.md.
name: postgres

x-common: &common
  image: berth-patroni:1
  restart: always
  networks: [members]

x-etcd: &etcd
  <<: *common
  x-berth: {group: etcd, backup: false}
  command: [sh, /etc/etcd.sh]
  configs: [{source: etcd, target: /etc/etcd.sh}]
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:2379/health"]
    interval: 5s
    retries: 12
    start_period: 1h

x-patroni: &patroni
  <<: *common
  x-berth: {group: patroni, backup: {command: pg_dumpall}}
  depends_on: [etcd1, etcd2, etcd3]
  command:
    - sh
    - -c
    - |
      # Patroni would rewrite the settings of data that this server cannot run.
      if [ -s /data/postgres/PG_VERSION ] && [ ! -x "/usr/lib/postgresql/$$(cat /data/postgres/PG_VERSION)/bin/postgres" ]; then
        echo "The data is of PostgreSQL $$(cat /data/postgres/PG_VERSION). See the upgrade in docs/deploy/postgresql.md." >&2
        exit 1
      fi
      export PATRONI_SUPERUSER_PASSWORD="$$(cat /run/secrets/password)" PATRONI_REPLICATION_PASSWORD="$$(cat /run/secrets/password)"
      export PATRONI_RESTAPI_CONNECT_ADDRESS=$$PATRONI_NAME:8008 PATRONI_POSTGRESQL_CONNECT_ADDRESS=$$PATRONI_NAME:5432
      exec patroni /etc/patroni.yaml
  configs: [{source: patroni, target: /etc/patroni.yaml}]
  secrets: [password]
  shm_size: 256m
  stop_grace_period: 2m
  healthcheck:
    # Healthy means that another member may stop: this one is the primary, or a replica that has caught up.
    test: >-
      curl --fail --silent 'http://127.0.0.1:8008/read-only?lag=1GB' && psql --tuples-only --command
      "SELECT NOT pg_is_in_recovery() OR EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')" | grep t
    interval: 5s
    # An unhealthy task is replaced, so these must outlast a failover and the first copy of the database.
    retries: 24
    start_period: 24h

services:
  etcd1:
    <<: *etcd
    environment: {ETCD_NAME: etcd1}
    volumes: ["etcd1:/data"]
  etcd2:
    <<: *etcd
    environment: {ETCD_NAME: etcd2}
    volumes: ["etcd2:/data"]
  etcd3:
    <<: *etcd
    environment: {ETCD_NAME: etcd3}
    volumes: ["etcd3:/data"]

  pg1:
    <<: *patroni
    environment: {PATRONI_NAME: pg1}
    volumes: ["pg1:/data"]
  pg2:
    <<: *patroni
    environment: {PATRONI_NAME: pg2}
    volumes: ["pg2:/data"]
  pg3:
    <<: *patroni
    environment: {PATRONI_NAME: pg3}
    volumes: ["pg3:/data"]

  # Applications connect to postgres:5432 on the network `postgres`.
  primary:
    <<: *common
    build: .
    depends_on: [pg1, pg2, pg3]
    command: [haproxy, -db, -f, /etc/haproxy.cfg]
    configs: [{source: haproxy, target: /etc/haproxy.cfg}]
    networks:
      members:
      postgres: {aliases: [postgres]}
    # Lets open connections finish.
    stop_signal: SIGUSR1
    stop_grace_period: 10s
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1]
      interval: 5s
      retries: 24
      start_period: 1h
    deploy:
      replicas: 2
      placement: {max_replicas_per_node: 1}

networks:
  # Neither etcd nor Patroni's API asks for a password, so keep other services out of this network.
  members: {internal: true}
  postgres: {name: postgres}

volumes: {etcd1: {}, etcd2: {}, etcd3: {}, pg1: {}, pg2: {}, pg3: {}}

configs:
  etcd: {file: etcd.sh}
  patroni: {file: patroni.yaml}
  haproxy: {file: haproxy.cfg}

secrets:
  password: {environment: POSTGRES_PASSWORD}
