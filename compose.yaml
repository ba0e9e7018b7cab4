# A whole datacenter on one machine: three servers, the machine's own agent, two services and a client.
#
#     docker compose up -d
#     docker compose exec client wget -qO- http://web.service.consul/
#
# The web UI is at http://localhost:8500/ui/. If 10.213.0.0/24 is taken, choose another network: NET=10.99.0.

x-muster: &muster
  image: muster
  pull_policy: never
  restart: unless-stopped
  command: [-retry-join=s1, -retry-join=s2, -retry-join=s3, -retry-interval=1s]
  environment:
    MUSTER_LOCAL_CONFIG: |
      server           = true
      bootstrap_expect = 3

services:
  s1:
    <<: *muster
    build: .
    hostname: s1
    volumes: ["s1:/data"]
  s2:
    <<: *muster
    depends_on: [s1]
    hostname: s2
    volumes: ["s2:/data"]
  s3:
    <<: *muster
    depends_on: [s1]
    hostname: s3
    volumes: ["s3:/data"]

  # It registers this machine's containers, and answers their DNS queries.
  agent:
    <<: *muster
    depends_on: [s1]
    hostname: agent
    environment:
      MUSTER_LOCAL_CONFIG: |
        ui_config { enabled = true }
        # Docker's own resolver answers for other names. The agent would ignore it if it listened on loopback too.
        addresses { dns = "${NET:-10.213.0}.253" }
        recursors = ["127.0.0.11"]
        docker {
          enabled  = true
          internal = true
        }
    networks:
      default:
        ipv4_address: ${NET:-10.213.0}.253
    ports: ["127.0.0.1:8500:8500"]
    volumes:
      - "agent:/data"
      - "${DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock"

  # Services do not know of Muster. Their variables say how they are registered.
  web:
    image: busybox
    restart: unless-stopped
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
    command: sleep 1000000
    dns: ["${NET:-10.213.0}.253"]
    dns_search: ["service.consul"]
    stop_signal: SIGKILL

networks:
  default:
    ipam:
      config: [{ subnet: "${NET:-10.213.0}.0/24" }]

volumes:
  s1:
  s2:
  s3:
  agent:
