# Three nodes on one machine. In this directory:
#
#   docker compose up -d
#   docker compose exec n1 baton status
#   docker compose cp n1:/data/pki/ca.crt .    # for clients in Go
#
# The nodes serve clients, browsers and the HTTP API on 127.0.0.1, at the ports 7400, 7410 and 7420.
# compose.redis.yaml adds the Redis port.
name: baton

x-image: &image
  image: baton:0.8.0
  pull_policy: never

x-node: &node
  <<: *image
  depends_on:
    certificates: { condition: service_completed_successfully }
  environment:
    - BATON_JOIN=n1:7401,n2:7401,n3:7401
    - BATON_BOOTSTRAP_EXPECT=3
    - BATON_HTTP=127.0.0.1:7402
    - BATON_WEB=true
    - BATON_ALLOW_PLAINTEXT=true # the ports below are published only on loopback
    # The settings of a new cluster. `baton settings set` changes them afterwards.
    # - BATON_SET=auth=https://login.example.com/jwks.json,auth-audience=shop,web-origins=https://app.example.com
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:7402/readyz"]
    interval: 5s
  restart: unless-stopped
  stop_grace_period: 2m # a node that stops moves its sessions away first

services:
  # Creates the CA at the first start, and a certificate for each node at every start.
  certificates:
    <<: *image
    build: { context: .., dockerfile: deploy/Dockerfile, args: { VERSION: 0.8.0 } }
    user: root
    entrypoint: [sh, -ec]
    command:
      - |
        test -f /authority/ca.crt || baton pki init /authority
        for n in n1 n2 n3; do
          baton pki issue /authority --name $$n --out /$$n/pki
          chown -R 10001:10001 /$$n/pki
          chown 10001:10001 /$$n
        done
    volumes: ["authority:/authority", "n1:/n1", "n2:/n2", "n3:/n3"]
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:7400:7400/tcp", "127.0.0.1:7400:7400/udp"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:7410:7400/tcp", "127.0.0.1:7410:7400/udp"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:7420:7400/tcp", "127.0.0.1:7420:7400/udp"]
    volumes: ["n3:/data"]

volumes: { authority: {}, n1: {}, n2: {}, n3: {} }
