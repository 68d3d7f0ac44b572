# The recorded releases of format 6 have this file, so never change it.
name: blog
services:
  db:
    image: blog-db:1
    restart: always
    volumes: [rows:/var/lib/postgresql/data]
    secrets: [password]
    healthcheck: {test: [CMD, pg_isready]}
  web:
    image: ${IMAGE:-blog:2}
    restart: always
    environment: {COLOR: "${COLOR:-green}"}
    expose: [8080]
    volumes: [./site.conf:/etc/site.conf:ro]
    depends_on: {db: {condition: service_healthy}}
    deploy:
      replicas: 2
      update_config: {order: stop-first, parallelism: 1, delay: 1s, monitor: 1s, failure_action: pause}
    x-berth: {priority: 1}
secrets:
  password: {file: ./password.txt}
volumes:
  rows:
    x-berth: {backup: false}
