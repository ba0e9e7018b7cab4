# Muster's image: one static binary and the root certificates. `scripts/image` makes both and builds it.
# Commands and health checks that use sh, curl or wget need a BASE that has them.
ARG BASE=scratch
FROM $BASE

# amd64 or arm64. Nobody has tried arm64 yet.
ARG TARGETARCH
# A base's /bin may be a link, which must not be replaced.
COPY target/image/$TARGETARCH/bin/ /bin/
COPY target/image/$TARGETARCH/root/ /
COPY --chown=100:1000 target/image/$TARGETARCH/consul/ /consul/

# The name under which `cmd:run` starts it.
ARG IMAGE=muster
ENV MUSTER_IMAGE=$IMAGE MUSTER_HEALTH_DIR=/dev/shm

# An agent registers itself as `consul`: its ports are not services of their own.
LABEL SERVICE_IGNORE=true

VOLUME /data /consul/data
EXPOSE 53 53/udp 8300 8301 8301/udp 8302 8302/udp 8500 8600 8600/udp

# This also clears the CMD of a base.
ENTRYPOINT ["/bin/muster", "docker", "entrypoint", "--"]
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/bin/muster", "docker", "health"]
