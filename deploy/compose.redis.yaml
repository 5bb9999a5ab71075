# Adds the Redis port to compose.yaml. In this directory:
#
#   export BATON_REDIS_PASSWORD=$(openssl rand -hex 16)
#   docker compose -f compose.yaml -f compose.redis.yaml up -d
#
# Your application connects to the agent with that password: at 127.0.0.1:6380, or from a container at agent:6379.

x-redis: &redis
  environment:
    - BATON_REDIS=0.0.0.0:6379
    - BATON_REDIS_PASSWORD_FILE=/run/secrets/redis_password
  secrets: [redis_password]

services:
  n1: *redis
  n2: *redis
  n3: *redis
  agent:
    <<: *redis
    image: baton:0.8.0
    pull_policy: never
    depends_on: [n1, n2, n3]
    command: [agent, "--nodes=n1:6379,n2:6379,n3:6379"]
    ports: ["127.0.0.1:6380:6379"]
    healthcheck: { disable: true } # that of the image is for nodes
    restart: unless-stopped

secrets:
  redis_password: { environment: BATON_REDIS_PASSWORD }
