# The project that deploy.yml deploys. The workflow sets SITE and BRANCH, and for a preview EXPIRES.
x-berth:
  expires: ${EXPIRES:-}

services:
  web:
    build: .
    restart: always
    # A domain instead of `ports`, because production and its previews cannot publish the same port.
    expose: [8080]
    environment:
      BRANCH: ${BRANCH:-main}
    x-berth:
      domain: ${SITE:-shop.localhost}
