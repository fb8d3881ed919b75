#!/bin/sh
# Shows two leaders of LeaderLatch without kingslayer, and exits with 1 if there are two.
#
# ZooKeeper is down for longer than a session. Both clients give their sessions up, but the restarted server still has
# them. The old leader finds its old node, leads again, and does not notice when that node expires.
set -eu
jar=/usr/share/java/curator-recipes.jar port=${PORT:-21810} folder=$(mktemp -d) pids=
trap 'kill $pids 2>/dev/null; wait; rm -rf "$folder"' EXIT
javac -cp $jar -d "$folder" "$(dirname "$0")/Latch.java"
cd "$folder"

serve() {
  java -cp $jar -Dzookeeper.admin.enableServer=false org.apache.zookeeper.server.ZooKeeperServerMain "$port" data 500 \
    >>server.log 2>&1 &
  server=$! pids="$pids $!"
}
campaign() {
  java -cp .:$jar Latch "127.0.0.1:$port" >"$1" 2>"$1.log" &
  pids="$pids $!"
}

serve
campaign first
until grep -q leading first; do sleep 0.2; done
campaign second
sleep 10
kill -9 $server
sleep 8
serve
sleep 30
echo "first: $(xargs <first); second: $(xargs <second)"
[ "$(tail -qn1 first second | grep -c leading)" -lt 2 ]
