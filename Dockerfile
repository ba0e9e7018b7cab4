# Muster's image: one static binary and the root certificates. `scripts/image` makes both and builds it.
FROM scratch

# amd64 or arm64. Nobody has tried arm64 yet.
ARG TARGETARCH
COPY target/image/$TARGETARCH/ /

# The name under which `cmd:run` starts it.
ARG IMAGE=muster
ENV MUSTER_IMAGE=$IMAGE

# An agent registers itself as `consul`: its ports are not services of their own.
LABEL SERVICE_IGNORE=true

VOLUME /data
EXPOSE 53 53/udp 8300 8301 8301/udp 8302 8302/udp 8500

ENTRYPOINT ["/bin/muster", "docker", "entrypoint", "--"]
# The agent answers this by itself, and without a token.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/bin/muster", "catalog", "datacenters"]
