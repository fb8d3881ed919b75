"""The Raft consensus algorithm, without clocks, threads, disks and connections.

Sections (§) are those of Diego Ongaro's dissertation "Consensus: Bridging Theory and Practice" (Stanford, 2014).
"""
