name: notes

x-application: &application
  build: app
  init: true
  environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: secret}

services:
  web:
    image: berth-nginx:1
    ports: ["8080:80"]
    volumes: ["./nginx.conf:/etc/nginx/sites-enabled/default:ro"]
    depends_on: [app]
  app:
    <<: *application
    depends_on:
      migrate: {condition: service_completed_successfully}
  migrate:
    <<: *application
    command: [python3, notes.py, migrate]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: berth-postgres:1
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ["./postgres:/var/lib/postgresql/data", "./init:/docker-entrypoint-initdb.d"]
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres]
      interval: 2s
      start_period: 3m
