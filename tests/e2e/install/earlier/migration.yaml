# Adds a migration to the shop. It ends once the order LAST_ORDER exists, so the test decides how long the release takes.
services:
  web:
    depends_on:
      migrate:
        condition: service_completed_successfully

  migrate:
    image: berth-shop:1
    environment:
      PGHOST: db
      PGUSER: shop
      PGPASSWORD: ${DB_PASSWORD}
    command:
      - python3
      - -c
      - |
        import time
        from store import query

        while not query("SELECT id FROM orders WHERE id = %s", ${LAST_ORDER}):
            time.sleep(1)
