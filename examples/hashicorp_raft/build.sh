#!/bin/sh
# Installs Debian's Go and hashicorp/raft, and builds ./kv. Libraries in $GOPATH take precedence over Debian's.
set -eu
cd "$(dirname "$0")"
debian=/usr/share/gocode
if ! command -v go >/dev/null || [ ! -d $debian/src/github.com/hashicorp/raft-boltdb ]; then
  [ "$(id -u)" = 0 ] && sudo= || sudo=sudo
  $sudo apt-get update
  $sudo apt-get install --yes --no-install-recommends \
    golang-go golang-github-hashicorp-raft-dev golang-github-hashicorp-raft-boltdb-dev
fi
CGO_ENABLED=0 GO111MODULE=off GOPATH="${GOPATH:+$GOPATH:}$debian" go build -o kv ./*.go
