# Runs a demo of the whole system on one machine:
#
#   cp -i deploy/compose.override.yaml .   # for a new deployment; without it, jobs and events are kept forever
#   docker compose up --build --wait
#
#   curl -sS http://127.0.0.1:3000/notifications -H 'Authorization: Bearer demo-key-of-application' \
#     -H 'Content-Type: application/json' \
#     -d '{"idempotencyKey":"welcome-1","recipient":"ann@example.com","channel":"EMAIL","payload":{"subject":"Welcome","text":"Hello"}}'
#   curl -sS 'http://127.0.0.1:3000/notifications?status=SENT' -H 'Authorization: Bearer demo-key-of-application'
#
#   docker compose logs -f worker receiver
#   docker compose up --wait --scale worker=5
#   docker compose down       # add -v to delete the data
#
# The secrets in this file are public. Override POSTGRES_PASSWORD (letters and digits only, because it is part of a
# URL), API_KEYS and WEBHOOK_SECRET in the environment or an uncommitted .env file. Ports are published on loopback
# only.

name: notifyq

# Settings shared by all notifyq containers.
x-notifyq: &notifyq
  image: notifyq:local # built by the migrate service
  restart: unless-stopped
  # Without an init process, PID 1 would ignore unhandled signals such as a second Ctrl-C.
  init: true
  # Allows 10 s for draining, 5 s for recording outcomes, and a margin. Docker's default of 10 s could interrupt
  # deliveries and cause duplicates.
  stop_grace_period: 20s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-database-url: &database-url postgres://notifyq:${POSTGRES_PASSWORD:-demoonly}@postgres:5432/notifyq?sslmode=disable

# The API validates jobs by this name. Only the workers need a real provider's credentials.
x-provider: &provider mock

# A secret is whsec_ followed by 24 to 64 random bytes in base64: echo whsec_$(openssl rand -base64 32)
x-webhook-secret: &webhook-secret ${WEBHOOK_SECRET:-whsec_ZGVtby1vbmx5LXJlcGxhY2UtaXQtMTIzNDU2Nzg5MCE=}

# Checks readiness, so that "up --wait" waits for the schema. Compose does not restart unhealthy containers.
x-healthcheck: &healthcheck
  test: [CMD, /notifyq-api, healthcheck, /readyz]
  interval: 5s
  timeout: 4s
  retries: 6
  start_period: 10s

services:
  postgres:
    image: postgres:17-alpine
    restart: unless-stopped
    # terse omits error details, which can contain recipients and keys.
    command: [postgres, -c, log_error_verbosity=terse]
    environment:
      POSTGRES_DB: notifyq
      POSTGRES_USER: notifyq
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-demoonly}
      POSTGRES_INITDB_ARGS: --encoding=UTF8
    ports:
      - "127.0.0.1:${POSTGRES_PORT:-5432}:5432"
    volumes:
      - postgres:/var/lib/postgresql/data
    healthcheck:
      # Uses TCP to skip the temporary initialization server, which listens only on a Unix socket.
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, notifyq, -d, notifyq]
      interval: 2s
      timeout: 3s
      retries: 30
    stop_grace_period: 60s

  migrate:
    <<: *notifyq
    build:
      context: .
      args:
        VERSION: ${VERSION:-devel}
    command: [/notifyq-api, migrate, up]
    restart: "no"
    healthcheck:
      disable: true
    environment:
      DATABASE_URL: *database-url
    depends_on:
      postgres:
        condition: service_healthy

  api:
    <<: *notifyq
    command: [/notifyq-api]
    environment:
      DATABASE_URL: *database-url
      HOST: 0.0.0.0
      PORT: "3000"
      METRICS_PORT: "9090" # it needs no API key, so it is reachable only inside the Compose network
      PROVIDER: *provider
      # The format is key:tenant:scopes. The first key schedules and reads jobs without a tenant. The second is an
      # operator key for all tenants. The third is only for clients that already use it.
      API_KEYS: >-
        ${API_KEYS:-demo-key-of-application::schedule+read,demo-key-of-operator:*:read+operate,demo-key-of-tenant-demo:demo:schedule+read}
    ports:
      - "127.0.0.1:${API_PORT:-3000}:3000"
    healthcheck: *healthcheck
    depends_on: &migrated
      postgres:
        condition: service_healthy
      migrate:
        condition: service_completed_successfully

  worker: # /readyz and /metrics are reachable only inside the Compose network
    <<: *notifyq
    command: [/notifyq-worker]
    deploy:
      replicas: 3
    environment:
      DATABASE_URL: *database-url
      HOST: 0.0.0.0
      PORT: "3000"
      PROVIDER: *provider
      MOCK_FAILURE_RATE: "0.1" # fails one attempt in ten to demonstrate retries
      WEBHOOK_URL: http://receiver:3000/webhooks/mock
      WEBHOOK_SECRET: *webhook-secret
      # Private addresses are blocked by default. Docker allocates its networks from these ranges.
      WEBHOOK_ALLOW_CIDRS: 172.16.0.0/12,192.168.0.0/16,10.0.0.0/8
    healthcheck: *healthcheck
    depends_on: *migrated

  receiver: # a demo webhook receiver that verifies signatures and counts duplicates
    <<: *notifyq
    command: [/notifyq-api]
    environment:
      DATABASE_URL: *database-url
      HOST: 0.0.0.0
      PORT: "3000"
      DEMO: "true"
      DOCS: "false"
      PROVIDER: *provider
      # The API requires a key, but the receiver uses signatures. This key is public, so it belongs to a tenant without jobs.
      API_KEYS: demo-key-that-nobody-uses:unused-demo-receiver:read
      WEBHOOK_SECRET: *webhook-secret
    healthcheck: *healthcheck
    depends_on: *migrated

volumes:
  postgres:
