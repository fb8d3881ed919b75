"""The coordinator: kingslayer's own replicated service, on Raft. It needs only the standard library.

It follows Ongaro's dissertation, with these choices:

- It uses both pre-vote and check-quorum. With only one of them, a partial partition can leave it without a leader.
- Every read contacts a quorum. No read relies on a clock.
- Leases expire by a logical time that the leader writes into the log. That time never runs faster than the leader's
  monotonic clock, so neither a wrong wall clock nor a paused leader ends a lease early. It stands still while there is
  no leader, so task deadlines use the client's clock instead.
- A follower forwards a request only once. When it applies a new leader's first entry, it knows that the uncommitted
  requests that it sent to the old leader have failed.
- Nodes open two connections in each direction, so that heartbeats do not queue behind log entries. A snapshot is sent
  in chunks, and starts over if the connection breaks.
"""
