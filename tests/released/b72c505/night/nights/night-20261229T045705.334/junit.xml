<testsuite name="kingslayer" tests="1" failures="1" errors="0" skipped="0">
  <testcase classname="memory:1" name="txn-register none" time="11.1">
    <failure message="memory:1 txn-register none seed 1: invalid, 42 ok: process 1 read 22 from &quot;t5&quot;, which contradicts the rest of its transaction">kingslayer run memory:1 --nodes 3 --workload txn-register --nemesis none --time-limit 1 --concurrency 4 --rate 30 --op-timeout 1 --interval 6 --seed 1 --option bug=txn-own-writes-unseen
nights/memory-1-txn-register/20261229T045712.947</failure>
  </testcase>
</testsuite>
