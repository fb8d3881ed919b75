"""What each option of a built-in workload means, for the manual. The workloads declare its values in `options`."""

from __future__ import annotations

from typing import Final

OPTION_TEXTS: Final = {
    "asks_again": (
        "After a change with an unknown outcome, a client reads its key (with `witnesses`), asks for its task's "
        "status, or, with `lasting_ids`, repeats the submit."
    ),
    "backlog": "With `none`, only a fifth of the operations enqueue, so the queue is often empty.",
    "cas": "With `no`, clients only read and write.",
    "compactions": (
        "`behind` compacts old revisions. `newest` has a burst of writes, then a compaction up to the last write, and "
        "then an idle period."
    ),
    "conditions": (
        "The [conditions](scenarios.md#conditions) of a scenario's episodes: `no` (the default), `yes` (as in the "
        "suite), a number, or their words."
    ),
    "consistency": (
        "The [level of isolation](models.md#levels-of-isolation) that the system promises; by default "
        "`strict-serializable`."
    ),
    "cycles": "Which [scripts](workloads.md#scripts) the clients play.",
    "final_expiry": (
        "Whether to test [this promise](features.md#promises-that-you-can-add) if a description does not mention it."
    ),
    "hot_keys": "The number of additional, heavily contended locks, which clients hold for just one write.",
    "keys": "How many keys are in use at a time.",
    "old_reads": (
        "On etcd. With `alone`, clients also compact, and read at old revisions in read-only transactions. With "
        "`in-writes`, such reads also occur in transactions that write."
    ),
    "only_cycle": "Play only this life cycle, such as `release when finished`.",
    "progress": "On etcd: whether watches ask for progress notifications.",
    "script": (
        "Play only [these steps](workloads.md#the-steps-of-a-script), with `;` between them. `;;` begins another "
        "script with the same faults."
    ),
    "script_length": "Multiplies the length of the scripts that the seed draws.",
    "timeout": "The time to live of a claim, in seconds; by default 1.",
    "ttl_s": (
        "The time to live, in seconds; by default 3 for a lock and 2 for a leadership. Some requests for a lock ask "
        "for a third or two thirds of it."
    ),
    "voting": (
        "Whether added members count as voters, although they never run. A fault on a single node can then cost the "
        "cluster its quorum."
    ),
    "watches": (
        "With `slow`, a few watchers stop reading their stream for 4 s. With `long`, a few watches last up to 30 s, "
        "and there are no compactions."
    ),
    "witnesses": "Whether most writes go to a fresh key, so that no later write hides a lost one.",
}
