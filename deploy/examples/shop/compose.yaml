name: shop

x-database: &database
  PGHOST: db
  PGUSER: shop
  PGPASSWORD: ${DB_PASSWORD:?choose a database password}

x-application: &application
  image: berth-shop:1
  restart: always
  depends_on:
    db:
      condition: service_healthy
    queue:
      condition: service_healthy

services:
  web:
    <<: *application
    environment:
      <<: *database
      VERSION: ${VERSION:-1}
      START_SECONDS: ${START_SECONDS:-20}
    ports:
      # An HTTP port gets an application load balancer, which can split requests for a canary.
      - target: 8000
        published: "8000"
        app_protocol: http
    deploy:
      replicas: 2

  worker:
    <<: *application
    command: [python3, worker.py]
    environment: *database

  db:
    image: berth-postgres:1
    restart: always
    command: [postgres, -c, "max_connections=${DB_CONNECTIONS:-100}"]
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, shop]
      interval: 5s
      start_period: 2m

  queue:
    image: berth-redis:1
    # It holds nothing of value, so it need not wait for a lost host.
    x-berth: {image_volumes: false}
    restart: always
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 5s
      start_period: 30s

volumes:
  data:
