#!/bin/bash
# Shows two leaders of LeaderLatch without kingslayer, and exits with 1 if there are two.
#
# ZooKeeper is down for longer than a session. Both clients give their sessions up, but the restarted server still has
# them. The old leader finds its old node, leads again, and does not notice when that node expires.
set -eu
jar=/usr/share/java/curator-recipes.jar port=${PORT:-21810} folder=$(mktemp -d) pids=
trap 'kill $pids 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
quick="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
javac -cp $jar -d "$folder" "$(dirname "$0")/Latch.java"
cd "$folder"

serve() { # with ticks of 10 s, a session lasts 20 s
  java $quick -cp $jar -Dzookeeper.admin.enableServer=false org.apache.zookeeper.server.ZooKeeperServerMain "$port" data 10000 \
    >>server.log 2>&1 &
  server=$! pids="$pids $!"
}
campaign() {
  java $quick -cp .:$jar Latch "127.0.0.1:$port" >"$1" 2>"$1.log" &
  pids="$pids $!"
}
await_clients() { # the question is a third connection
  until (exec 3<>"/dev/tcp/127.0.0.1/$port" && echo srvr >&3 && grep -q "Connections: 3" <&3) 2>/dev/null; do
    sleep 1
  done
}

serve
campaign first
until grep -q leading first; do sleep 0.2; done
campaign second
await_clients
sleep 10
kill -9 $server
wait $server 2>/dev/null || true
sleep 35
serve
await_clients
sleep 40
echo "first: $(xargs <first); second: $(xargs <second)"
[ "$(tail -qn1 first second | grep -c leading)" -lt 2 ]
