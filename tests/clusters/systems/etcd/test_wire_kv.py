"""etcd's key-value and lease messages: known bytes, and only one kind of error for bytes that are not a message."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.clusters.systems.etcd.wire import kv, leases
from kingslayer.clusters.systems.etcd.wire.kv import StoredKey
from kingslayer.clusters.systems.etcd.wire.protobuf import WireError, field


def pair(key: bytes, value: bytes) -> bytes:
    """Return an mvccpb.KeyValue as etcd sends it: the revisions stand between key and value, no empty bytes."""
    return field(1, key) + field(2, 3) + field(3, 9) + field(4, 2) + (field(5, value) if value else b"")


@pytest.mark.parametrize(
    ("encoded", "expected"),
    [
        (kv.range_request(b"k"), "0a016b"),
        (kv.range_request(b"k", serializable=True), "0a016b3801"),
        (kv.range_request(b"k", revision=7), "0a016b2007"),
        (kv.prefix_request(b"k/"), "0a026b2f12026b30"),
        (kv.first_request(b"k/"), "0a026b2f12026b30180128013002"),
        (kv.put_request(b"k", b"1"), "0a016b120131"),
        (kv.put_request(b"k", b"1", 9), "0a016b1201311809"),
        (kv.delete_request(b"k"), "0a016b"),
        (kv.compact_request(300), "08ac02"),
        (kv.absent(b"k"), "10011a016b2800"),
        (kv.created_at(b"k", 7), "10011a016b2807"),
        (kv.unchanged(b"k", 7), "10021a016b3007"),
        (kv.equals(b"k", b"v"), "10031a016b3a0176"),
        (kv.put(b"k", b"v"), "12060a016b120176"),
        (kv.put(b"k", b"v", 9), "12080a016b1201761809"),
        (kv.delete(b"k"), "1a030a016b"),
        (kv.get(b"k"), "0a030a016b"),
        (kv.get_prefix(b"k/"), "0a080a026b2f12026b30"),
        (kv.txn_request([b"c"], [b"t", b"u"]), "0a016312017412" + "0175"),
        (kv.txn_request([b"c"], [b"t"], [b"e"]), "0a01631201741a0165"),
        (leases.grant_request(2), "0802"),
    ],
)
def test_known_bytes(encoded: bytes, expected: str) -> None:
    """The requests are written out byte by byte, with the field numbers of etcd's rpc.proto."""
    assert encoded.hex() == expected


@given(st.binary(min_size=1, max_size=50), st.binary(max_size=50))
def test_a_range_reply_gives_the_key_with_its_value(key: bytes, value: bytes) -> None:
    """The value is found, also where proto3 leaves it out because it is empty."""
    header = field(1, 14841639068965178418) + field(2, 10276657743932975437) + field(3, 9) + field(4, 2)
    assert kv.first(field(1, header) + field(2, pair(key, value)) + field(4, 1)) == StoredKey(key, value, 3, 9, 0)


def test_a_range_reply_without_a_key_is_none() -> None:
    """A key that does not exist is None, unlike one whose value is empty."""
    assert kv.first(field(1, b"")) is None


@given(st.booleans(), st.lists(st.lists(st.tuples(st.binary(min_size=1), st.binary(), st.integers(0, 2**63 - 1)))))
def test_a_transaction_tells_its_result_and_what_it_read(
    succeeded: bool, seen: list[list[tuple[bytes, bytes, int]]]
) -> None:
    """The reply says whether the comparisons held, and has the revision and the keys of each read in order."""
    reply = field(1, field(3, 5)) + (field(2, 1) if succeeded else b"") + field(3, field(2, b""))
    for pairs in seen:
        found = b""
        for key, value, revision in pairs:
            numbers = field(2, 3) + field(3, revision) + field(4, 1)
            found += field(2, field(1, key) + numbers + field(5, value) + field(6, revision))
        reply += field(3, field(1, found))
    expected = [[StoredKey(key, value, 3, revision, revision) for key, value, revision in pairs] for pairs in seen]
    assert kv.txn_reply(reply) == (succeeded, 5, expected)


def test_what_is_left_out_is_nothing() -> None:
    """proto3 leaves out zeros and empty bytes."""
    reply = field(3, field(1, field(2, field(1, b"k"))))
    assert kv.txn_reply(reply) == (False, 0, [[StoredKey(b"k", b"", 0, 0, 0)]])
    assert (kv.revision_of(reply), kv.deleted(reply)) == (0, 0)
    assert kv.deleted(field(1, b"") + field(2, 1)) == 1


def test_the_id_of_a_lease(wording) -> None:
    """The id of a lease is read from the reply; a reply without an id is an error."""
    assert leases.lease_reply(field(1, b"") + field(2, 77) + field(3, 2)) == (77, 2)
    with wording.raises(WireError):
        leases.lease_reply(field(1, b""))


@given(st.binary(max_size=200))
def test_any_bytes_are_a_reply_or_a_wire_error(data: bytes) -> None:
    """Bytes from outside raise nothing but WireError."""
    for decode in (kv.found, kv.txn_reply, kv.revision_of, kv.deleted, leases.lease_reply):
        try:
            decode(data)
        except WireError:
            continue
