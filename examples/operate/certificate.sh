#!/bin/sh
# Gives this node a certificate from the authority "old" or "new", and leaves the authority's own in ca.crt.
# The authority's key follows from its name, so that all nodes have the same one and no key is kept here.
set -eu
{ printf '\060\056\002\001\000\060\005\006\003\053\145\160\004\042\004\040'; echo "$1" | openssl dgst -sha256 -binary; } |
  openssl pkey -inform DER -out ca.key
openssl req -x509 -key ca.key -subj "/CN=$1" -days 2 -out ca.crt
[ "${2:-}" = authority-only ] ||
  openssl req -x509 -newkey ed25519 -nodes -keyout peer.key -out peer.crt -subj "/CN=$(hostname)" -days 2 \
    -CA ca.crt -CAkey ca.key -addext "subjectAltName=DNS:$(hostname)" -addext basicConstraints=CA:FALSE 2>/dev/null
