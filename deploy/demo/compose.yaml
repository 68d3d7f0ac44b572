# The demo deploys this twice. The second time, CACHE_MIB is more than the container may use.
name: shop
services:
  web:
    image: berth-app:1
    pull_policy: never
    ports: ["${SHOP_PORT:-17409}:8080"]
    mem_limit: 32m
    environment:
      MEMORY_HOG_MIB: ${CACHE_MIB:-0}
