# A site and a worker on PostgreSQL. VERSION changes both, and MIGRATION is the SQL of the job that the site waits for.
name: shop
x-app: &app
  image: berth-gunicorn:1
  pull_policy: never
  restart: always
  environment: {SECRET_KEY: key, LOAD_SECONDS: "0", STATUS: "200", VERSION: "${VERSION:-1}"}
services:
  celery:
    <<: *app
    init: true
    command: [sleep, infinity]
  db:
    image: berth-postgres:1
    pull_policy: never
    restart: always
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: password}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, --host, 127.0.0.1, --username, shop], interval: 2s, start_period: 2m}
  migrate:
    image: berth-postgres:1
    pull_policy: never
    restart: "no"
    entrypoint: [psql, --host, db, --username, shop, --command, "${MIGRATION:-create table if not exists orders ()}"]
    environment: {PGPASSWORD: password}
    depends_on: {db: {condition: service_healthy}}
    x-berth: {image_volumes: false}
  web:
    <<: *app
    command: [gunicorn, --bind, "0.0.0.0:8000", "app:app"]
    ports: ["8000:8000"]
    configs: [{source: app, target: /app/app.py}]
    depends_on: {migrate: {condition: service_completed_successfully}}
configs:
  app: {file: ../mistakes/app.py}
volumes:
  data: {}
