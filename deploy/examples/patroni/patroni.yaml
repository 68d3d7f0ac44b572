scope: postgres
restapi:
  listen: 0.0.0.0:8008
etcd3:
  hosts: etcd1:2379,etcd2:2379,etcd3:2379

bootstrap:
  initdb: [data-checksums, encoding: UTF8]
  # Read only at the first start. Change these later with `patronictl edit-config`.
  dcs:
    # The shortest lease that Patroni allows. It must cover loop_wait and twice retry_timeout.
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    # A commit returns only when a second host has it.
    synchronous_mode: true
    synchronous_mode_strict: true
    # The primary keeps serving without etcd, while it reaches all replicas.
    failsafe_mode: true
    postgresql:
      use_pg_rewind: true
      parameters:
        # Commits wait this long for a synchronous replica whose host is lost.
        wal_sender_timeout: 10s
        wal_receiver_timeout: 10s
        # A replica that stays away cannot fill the primary's disk.
        max_slot_wal_keep_size: 4GB
        # For a former primary to catch up.
        wal_keep_size: 1GB
        # Keeps replication from cancelling the dump of a replica.
        hot_standby_feedback: "on"
        # Frees the connections and locks of clients whose host is lost.
        tcp_keepalives_idle: 10
        tcp_keepalives_interval: 2

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  pgpass: /tmp/pgpass
  use_unix_socket: true
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all all peer
    - host replication replicator all scram-sha-256
    - host all all all scram-sha-256
