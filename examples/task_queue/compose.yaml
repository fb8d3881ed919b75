services:
  db:
    image: ${POSTGRES_IMAGE:-postgres:17}
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -U postgres
      interval: 10s
      timeout: 5s
      retries: 5

  migrate:
    image: ${POSTGRES_IMAGE:-postgres:17}
    command: psql -h db -U postgres -v ON_ERROR_STOP=1 -f /schema.sql
    restart: on-failure
    volumes:
      - ./schema.sql:/schema.sql:ro
    depends_on:
      db:
        condition: service_healthy

  api:
    image: ${API_IMAGE:-task-queue}
    build: .
    command: sh -c 'exec python3 server.py 0.0.0.0 db $${BUG:-none}'
    deploy:
      replicas: 3
    depends_on:
      migrate:
        condition: service_completed_successfully

volumes:
  data:
