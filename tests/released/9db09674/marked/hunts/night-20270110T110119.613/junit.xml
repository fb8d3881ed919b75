<testsuite name="kingslayer" tests="1" failures="0" errors="0" skipped="1">
  <testcase classname="memory:1" name="txn-register none" time="0.8">
    <skipped message="memory:1 txn-register none seed 835346: invalid, 37 ok: process 1 read 11 from &quot;t1&quot;, which contradicts the rest of its transaction">kingslayer run memory:1 --nodes 3 --workload txn-register --nemesis none --time-limit 4 --concurrency 3 --rate 10 --op-timeout 1 --interval 1.333 --seed 835346 --backend simulated --option bug=txn-own-writes-unseen --option keys=2
hunts/memory-1-txn-register/20270110T110120.617</skipped>
  </testcase>
</testsuite>
