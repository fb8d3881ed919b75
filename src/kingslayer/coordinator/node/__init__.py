"""One node: the process that puts Raft and the state together, with a disk, other nodes and clients."""
