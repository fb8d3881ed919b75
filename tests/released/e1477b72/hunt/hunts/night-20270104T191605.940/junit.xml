<testsuite name="kingslayer" tests="4" failures="2" errors="0" skipped="0">
  <testcase classname="memory:1" name="txn-register dense" time="0.6">
    <failure message="memory:1 txn-register dense seed 1: invalid, 63 ok: process 1 read 13 from &quot;t0&quot;, which contradicts the rest of its transaction">kingslayer run memory:1 --nodes 3 --workload txn-register --nemesis dense --time-limit 4 --concurrency 3 --rate 10 --op-timeout 1 --interval 0.8 --seed 1 --option keys=3 --option bug=txn-own-writes-unseen
hunts/memory-1-txn-register/20270104T191606.405</failure>
  </testcase>
  <testcase classname="memory:1" name="bank dense" time="0.1" />
  <testcase classname="memory:1" name="bank leases-change-hands" time="0.0" />
  <testcase classname="memory:1" name="txn-register leader-in-minority" time="0.0">
    <failure message="memory:1 txn-register leader-in-minority seed 4: invalid, 42 ok: process 0 read 1 from &quot;t0&quot;, which contradicts the rest of its transaction">kingslayer run memory:1 --nodes 3 --workload txn-register --nemesis leader-in-minority --time-limit 4 --concurrency 3 --rate 10 --op-timeout 1 --interval 0.8 --seed 4 --option keys=3 --option bug=txn-own-writes-unseen
hunts/memory-1-txn-register/20270104T191606.723</failure>
  </testcase>
</testsuite>
