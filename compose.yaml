# A whole datacenter on one machine: three servers, the machine's own agent, two services and a client.
#
#     scripts/image && docker compose up -d
#     docker compose exec client wget -qO- http://web/
#
# Docker's bridge is the machine's address for its containers. If it is not 172.17.0.1, say so: BRIDGE=10.0.0.1.

x-server: &server
  image: muster
  restart: unless-stopped
  network_mode: bridge
  command: &join
    - -retry-join=${BRIDGE:-172.17.0.1}:8301
    - -retry-join=${BRIDGE:-172.17.0.1}:8311
    - -retry-join=${BRIDGE:-172.17.0.1}:8321
  environment:
    MUSTER_LOCAL_CONFIG: |
      server           = true
      bootstrap_expect = 3

services:
  s1:
    <<: *server
    hostname: s1
    ports: ["${BRIDGE:-172.17.0.1}:8301:8301"]
    volumes: ["s1:/data"]
  s2:
    <<: *server
    hostname: s2
    ports: ["${BRIDGE:-172.17.0.1}:8311:8301"]
    volumes: ["s2:/data"]
  s3:
    <<: *server
    hostname: s3
    ports: ["${BRIDGE:-172.17.0.1}:8321:8301"]
    volumes: ["s3:/data"]

  # It registers this machine's containers, and answers their DNS questions.
  agent:
    image: muster
    restart: unless-stopped
    network_mode: bridge
    hostname: agent
    command: *join
    environment:
      MUSTER_LOCAL_CONFIG: |
        docker {
          enabled  = true
          internal = true
        }
    ports:
      - "127.0.0.1:8500:8500"
      - "${BRIDGE:-172.17.0.1}:53:53"
      - "${BRIDGE:-172.17.0.1}:53:53/udp"
    volumes:
      - "agent:/data"
      - "${DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock"

  # Services do not know of Muster. Their variables say how they are registered.
  web:
    image: busybox
    restart: unless-stopped
    network_mode: bridge
    command: sh -c "echo hello from web > /tmp/index.html; exec httpd -f -p 80 -h /tmp"
    expose: ["80"]
    environment:
      SERVICE_NAME: web
      SERVICE_TAGS: demo
      SERVICE_80_CHECK_HTTP: /
      SERVICE_80_CHECK_INTERVAL: 2s
    stop_signal: SIGKILL
  api:
    image: busybox
    restart: unless-stopped
    network_mode: bridge
    command: sh -c "echo hello from api > /tmp/index.html; exec httpd -f -p 8080 -h /tmp"
    expose: ["8080"]
    environment:
      SERVICE_NAME: api
      SERVICE_8080_CHECK_TCP: "true"
      SERVICE_8080_CHECK_INTERVAL: 2s
    stop_signal: SIGKILL

  client:
    image: busybox
    restart: unless-stopped
    network_mode: bridge
    command: sleep 1000000
    dns: ["${BRIDGE:-172.17.0.1}"]
    dns_search: ["service.consul"]
    stop_signal: SIGKILL

volumes:
  s1:
  s2:
  s3:
  agent:
