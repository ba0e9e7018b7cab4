# Muster's image: one static binary and the root certificates, on a base with sh, curl, wget and jq.
# `--build-arg BASE=scratch` leaves the base out.
ARG BASE=tools

FROM rust:1.95-bookworm AS build
WORKDIR /muster
COPY . .
RUN FILES_ONLY=/files scripts/image && mv /files/* /image

FROM alpine:3.22 AS tools
RUN apk add --no-cache curl jq

# For a given binary, `scripts/image` replaces everything above this stage.
FROM $BASE

# A base's /bin may be a link, which must not be replaced.
COPY --from=build /image/bin/ /bin/
COPY --from=build /image/root/ /
COPY --from=build --chown=100:1000 /image/consul/ /consul/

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
