# BIXI_ROOT_ACCESS_KEY=admin BIXI_ROOT_SECRET_KEY=... docker compose -f deploy/compose.yaml up
name: bixi
services:
  bixi:
    image: bixi
    pull_policy: never
    build:
      context: ..
      dockerfile: deploy/Containerfile
    environment:
      BIXI_ROOT_ACCESS_KEY: ${BIXI_ROOT_ACCESS_KEY:?choose an access key}
      BIXI_ROOT_SECRET_KEY: ${BIXI_ROOT_SECRET_KEY:?choose a secret key of 8 characters or more}
      BIXI_BUCKETS: ${BIXI_BUCKETS:-}
    ports:
      - 127.0.0.1:9000:9000 # S3
      - 127.0.0.1:9001:9001 # console, metrics, admin API
    volumes:
      - data:/data
    read_only: true
    cap_drop: [ALL]
    restart: unless-stopped
    stop_grace_period: 45s
volumes:
  data:
