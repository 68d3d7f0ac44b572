# Works as it is. Each variable makes one mistake.
name: notes
services:
  web:
    image: berth-gunicorn:1
    pull_policy: never
    platform: ${PLATFORM:-}
    command: ["${PROGRAM:-gunicorn}", --bind, "${BIND:-0.0.0.0:8000}", "app:app"]
    ports: ["${PUBLISHED:-8000}:8000", {target: 8000, published: "8001", app_protocol: http}]
    mem_limit: ${MEMORY:-128m}
    configs: [{source: app, target: /app/app.py}]
    environment:
      - ${SECRET_NAME:-SECRET_KEY}=value
      - LOAD_SECONDS=${LOAD_SECONDS:-0}
      - STATUS=${STATUS:-200}
    healthcheck: {test: "${CHECK:-true}", interval: 2s, retries: 3}
    x-berth: {release: [sh, -c, "${MIGRATION:-true}"]}
configs:
  app: {file: app.py}
