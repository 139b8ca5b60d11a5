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
      # The root file system is read-only, and nothing says that it is encrypted.
      XDG_STATE_HOME: /data/.state
      # These are passed on if they are set. Mount the files that they name below.
      BIXI_REQUIRE_ENCRYPTED_DISKS:
      BIXI_DECLARE_ENCRYPTED:
      BIXI_KEY_SERVICE:
      BIXI_KEY_TOKEN_FILE:
      BIXI_KEY_SERVICE_CA:
      BIXI_KEY_COMMAND:
    ports:
      - 127.0.0.1:9000:9000 # S3
      - 127.0.0.1:9001:9001 # console, metrics, admin API
    volumes:
      - data:/data
      # - ./keys:/keys:ro
    read_only: true
    cap_drop: [ALL]
    ulimits:
      core: 0
    restart: unless-stopped
    stop_grace_period: 45s
volumes:
  data:
