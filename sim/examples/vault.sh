#!/usr/bin/env bash
# Unchanged Vault under `muster-sim serve`, with Muster as its storage:
#   muster-sim serve zone-cut --warm-up 20s --fail-on all \
#       --check 'sim/examples/vault.sh check' --check-within 1m -- sim/examples/vault.sh
set -euo pipefail
keys=$MUSTER_SIM_DIR/init.json

# Exactly one Vault is active, and all three serve the secret from before the faults.
if [ "${1:-}" = check ]; then
    VAULT_TOKEN=$(jq -r .root_token "$keys") && export VAULT_TOKEN
    active=0
    for copy in 1 2 3; do
        export VAULT_ADDR=http://127.0.0.1$copy:8200
        [ "$(vault kv get -field=value secret/kept)" = 42 ]
        [ "$(vault status -format=json | jq .is_self)" != true ] || { echo "copy $copy is active"; active=$((active + 1)); }
    done
    [ "$active" = 1 ]
    exit
fi

export VAULT_ADDR=http://127.0.0.1$MUSTER_SIM_COPY:8200
config=$MUSTER_SIM_DIR/vault-$MUSTER_SIM_COPY.hcl
cat >"$config" <<HCL
disable_mlock = true
api_addr = "$VAULT_ADDR"
storage "consul" {}
listener "tcp" { address = "${VAULT_ADDR#http://}" tls_disable = true }
HCL

# The active Vault starts in zone b, which `zone-cut` isolates.
unseal() {
    until curl -sf "$VAULT_ADDR/v1/sys/seal-status" >/dev/null; do sleep 0.5; done
    if [ "$MUSTER_SIM_COPY" != 2 ] || [ -e "$keys" ]; then
        until [ -e "$keys" ]; do sleep 0.5; done
        vault operator unseal "$(jq -r '.unseal_keys_b64[0]' "$keys")" >/dev/null
        return
    fi

    vault operator init -key-shares=1 -key-threshold=1 -format=json >"$keys.new"
    vault operator unseal "$(jq -r '.unseal_keys_b64[0]' "$keys.new")" >/dev/null
    VAULT_TOKEN=$(jq -r .root_token "$keys.new") && export VAULT_TOKEN
    until vault secrets enable -path=secret kv 2>/dev/null; do sleep 0.5; done
    vault kv put secret/kept value=42
    mv "$keys.new" "$keys"
}
unseal &
exec vault server -config="$config"
