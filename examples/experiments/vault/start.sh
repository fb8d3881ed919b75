#!/bin/sh
# start.sh VAULT IP ETCD_IP INDEX. Vault must be unsealed after every start.
# n1 initialises it once, and leaves the unseal key in etcd for the other nodes.
api=http://$2:8200/v1
etcd=http://$3:2379/v3/kv
slot=$(printf unseal-key | base64)

field() { sed -n "s/.*\"$1\":\[\?\"\([^\"]*\)\".*/\1/p"; }
unseal() { curl -sf -X PUT "$api/sys/unseal" -d "{\"key\":\"$(cat key)\"}" >/dev/null; }
retry() { until "$@"; do kill -0 $$ || exit; sleep .3; done; }

initialise() {
  made=$(curl -s -X PUT "$api/sys/init" -d '{"secret_shares":1,"secret_threshold":1}')
  root="X-Vault-Token: $(echo "$made" | field root_token)"
  echo "$made" | field keys_base64 > key
  unseal
  retry curl -sf -H "$root" "$api/sys/mounts/kv" -d '{"type":"kv"}'
  curl -s -H "$root" "$api/auth/token/create-orphan" -d '{"id":"test-token"}' >/dev/null
  curl -s "$etcd/put" -d "{\"key\":\"$slot\",\"value\":\"$(cat key)\"}" >/dev/null
}

has_key() {
  [ -s key ] || curl -s "$etcd/range" -d "{\"key\":\"$slot\"}" | field value > key
  [ -s key ]
}

(
  retry curl -s -o /dev/null "$api/sys/seal-status"
  if [ "$4" = 1 ] && [ ! -s key ]; then initialise; fi
  retry has_key
  retry unseal
) &
exec "$1" server -config=vault.hcl
