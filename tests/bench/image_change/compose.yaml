name: bench

services:
  db:
    image: 127.0.0.1:5000/postgres:${TAG}
    restart: always
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust
    ports: ["5432:5432"]
    volumes:
      - data:/var/lib/postgresql/data
    # As in deploy/examples/shop.
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres]
      interval: 5s
      start_period: 2m

  # The probe runs in this container.
  client:
    image: berth-shop:1
    pull_policy: never
    command: [sleep, "9999"]
    labels: {probe: "true"}

volumes:
  data:
