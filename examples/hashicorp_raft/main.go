// A key-value server on hashicorp/raft. It serves HTTP on port 7000, and Raft on port 7001.
package main

import (
	"flag"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	boltdb "github.com/hashicorp/raft-boltdb"
)

var (
	ip            = flag.String("ip", "127.0.0.1", "this node's address, which is also its id")
	peers         = flag.String("peers", "", "the addresses of the first members; empty for a node that joins")
	timeout       = flag.Duration("timeout", 200*time.Millisecond, "the election timeout")
	snapshotEvery = flag.Uint64("snapshot-every", 8192, "the number of log entries between two snapshots")
	trailingLogs  = flag.Uint64("trailing-logs", 10240, "the number of log entries that a snapshot leaves")
)

func main() {
	flag.Parse()
	log.SetFlags(log.LstdFlags | log.Lmicroseconds)
	data := &store{state: state{Data: map[string]string{}}}
	node := startRaft(data)
	logElections(node)
	check(http.ListenAndServe(*ip+":7000", &server{node, data}))
}

func startRaft(data *store) *raft.Raft {
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel, config.ShutdownOnRemove = raft.ServerID(*ip), "INFO", false
	config.HeartbeatTimeout, config.ElectionTimeout, config.LeaderLeaseTimeout = *timeout, *timeout, *timeout
	config.SnapshotInterval, config.SnapshotThreshold, config.TrailingLogs = *timeout, *snapshotEvery, *trailingLogs

	logs, err := boltdb.NewBoltStore("raft.db")
	check(err)
	snapshots, err := raft.NewFileSnapshotStore(".", 2, os.Stderr)
	check(err)
	transport, err := raft.NewTCPTransport(string(address(*ip)), nil, 3, time.Second, os.Stderr)
	check(err)
	hasState, err := raft.HasExistingState(logs, logs, snapshots)
	check(err)
	if !hasState && *peers != "" {
		var members raft.Configuration
		for _, peer := range strings.Split(*peers, ",") {
			members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(peer), Address: address(peer)})
		}
		check(raft.BootstrapCluster(config, logs, logs, snapshots, transport, members))
	}
	node, err := raft.NewRaft(config, data, logs, logs, snapshots, transport)
	check(err)
	return node
}

// logElections logs each term that this node leads. The filter runs on Raft's main thread, so it misses none.
func logElections(node *raft.Raft) {
	node.RegisterObserver(raft.NewObserver(nil, false, func(event *raft.Observation) bool {
		if role, ok := event.Data.(raft.RaftState); ok && role == raft.Leader {
			// A heartbeat can depose the node meanwhile. It changes the role first, so read the role last.
			if term := node.Stats()["term"]; node.State() == raft.Leader {
				log.Printf("leading in term %s", term)
			}
		}
		return false
	}))
}

func address(ip string) raft.ServerAddress {
	return raft.ServerAddress(ip + ":7001")
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
