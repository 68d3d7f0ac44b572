ARG BASE=debian:13-slim
FROM $BASE
ARG DEBIAN_FRONTEND=noninteractive
RUN mkdir -p /etc/postgresql-common/createcluster.d \
    && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/patroni.conf \
    && useradd --system --uid 999 --home-dir /var/lib/postgresql postgres \
    && apt-get update \
    && apt-get install --yes --no-install-recommends postgresql-17 patroni python3-etcd etcd-server etcd-client haproxy curl \
    && apt-get clean && rm -rf /var/lib/apt/lists/* \
    && install --directory --owner postgres --mode 700 /data
ENV PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin LANG=C.UTF-8 PATRONICTL_CONFIG_FILE=/etc/patroni.yaml
USER postgres
