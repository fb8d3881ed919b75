#!/bin/sh
# Starts etcd. Its tools are then ./etcdctl and ./etcdutl in the node's folder.
here=$1 version=$2 name=$3 scheme=$4 state=$5 peers=$6 flags=$7
ln -sf "$here/bin/$version/etcdctl" "$here/bin/$version/etcdutl" "$here/certificate.sh" .

if [ "$scheme" = https ]; then
  [ -e peer.crt ] || { ./certificate.sh old && cp ca.crt trusted.crt; }
  flags="$flags --peer-cert-file peer.crt --peer-key-file peer.key --peer-trusted-ca-file trusted.crt"
fi

# shellcheck disable=SC2086
exec "$here/bin/$version/etcd" --name "$name" --data-dir data --snapshot-count 20 \
  --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$name:2379" \
  --listen-peer-urls "$scheme://0.0.0.0:2380" --initial-advertise-peer-urls "$scheme://$name:2380" \
  --initial-cluster "$peers" --initial-cluster-state "$state" $flags
