#!/usr/bin/env bash
# Unchanged Patroni under `muster-sim serve`. Not as root, which PostgreSQL refuses:
#   muster-sim serve zone-cut --warm-up 40s --fail-on all --check 'sim/examples/patroni.sh check' -- sim/examples/patroni.sh
set -euo pipefail
PATH=$PATH:$(echo /usr/lib/postgresql/*/bin | tr ' ' :)

sql() { psql -h "127.0.0.1$1" -U postgres -Atc "$2"; }

# Exactly one server accepts writes, and the others receive them.
if [ "${1:-}" = check ]; then
    for _ in $(seq 60); do
        writers=$(for copy in 1 2 3; do ! sql "$copy" 'create table if not exists checked ()' >/dev/null 2>&1 || echo "$copy"; done)
        [ "$(wc -w <<<"$writers")" -le 1 ] || { echo "several primaries:" $writers; exit 1; }
        if [ -n "$writers" ] && sql 1 'table checked' && sql 2 'table checked' && sql 3 'table checked'; then
            echo "copy $writers is the primary, and the others replicate"
            exit
        fi
        sleep 1
    done
    exit 1
fi

# The primary starts in zone b, which `zone-cut` isolates.
[ "$MUSTER_SIM_COPY" = 2 ] || until sql 2 '' 2>/dev/null; do sleep 1; done

address=127.0.0.1$MUSTER_SIM_COPY
home=$MUSTER_SIM_DIR/postgres-$MUSTER_SIM_COPY
mkdir -p "$home"
cat >"$home/patroni.yml" <<YAML
scope: cluster
name: copy-$MUSTER_SIM_COPY
restapi: {listen: '$address:8008', connect_address: '$address:8008'}
consul: {host: '$CONSUL_HTTP_ADDR', register_service: true}
bootstrap:
  dcs: {postgresql: {use_pg_rewind: true}}
  initdb: [data-checksums, no-sync]
  pg_hba: ['host all all 127.0.0.0/8 trust', 'host replication all 127.0.0.0/8 trust']
postgresql:
  listen: '$address:5432'
  connect_address: '$address:5432'
  data_dir: $home/data
  pgpass: $home/pgpass
  basebackup: [{checkpoint: fast}]
  authentication: {superuser: {username: postgres, password: p}, replication: {username: copy, password: p}}
  parameters: {unix_socket_directories: ''}
YAML
exec patroni "$home/patroni.yml"
