package main

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io"
	"log"
	"net/http"
	"sync"

	"github.com/hashicorp/raft"
)

// A command is one entry of the Raft log. Reads are commands too, which makes them linearizable.
type command struct {
	Method, Key string
	Old, Value  json.RawMessage
}

type reply struct {
	status int
	body   any
}

// state is what a snapshot contains.
type state struct {
	Index    uint64 // of the last applied command
	Commands uint64 // a running hash of all applied commands
	Data     map[string]string
}

// store is the replicated state machine. It implements raft.FSM.
type store struct {
	sync.Mutex
	state
}

func (s *store) Apply(entry *raft.Log) any {
	var c command
	check(json.Unmarshal(entry.Data, &c))
	s.Lock()
	defer s.Unlock()
	result := s.execute(c)
	s.Index, s.Commands = entry.Index, hash(s.Commands, string(entry.Data))
	log.Printf("applied %d %s", s.Index, s.digest())
	return result
}

func (s *store) execute(c command) reply {
	value, exists := s.Data[c.Key]
	if !exists {
		value = "null"
	}
	switch {
	case c.Method == "GET" && !exists:
		return reply{http.StatusNotFound, nil}
	case c.Method == "GET":
		return reply{http.StatusOK, json.RawMessage(value)}
	case c.Method == "POST" && value != string(c.Old):
		return reply{http.StatusConflict, nil}
	case c.Method == "DELETE":
		delete(s.Data, c.Key)
	default:
		s.Data[c.Key] = string(c.Value)
	}
	return reply{http.StatusOK, true}
}

// digest returns a hash of the commands and the data. The order of the keys does not matter.
func (s *state) digest() string {
	sum := s.Commands
	for key, value := range s.Data {
		sum += hash(key, value)
	}
	return fmt.Sprintf("%016x", sum)
}

func hash(parts ...any) uint64 {
	h := fnv.New64a()
	fmt.Fprintln(h, parts...)
	return h.Sum64()
}

// StoreConfiguration lets Raft take a snapshot right after a membership change.
func (s *store) StoreConfiguration(uint64, raft.Configuration) {}

func (s *store) Snapshot() (raft.FSMSnapshot, error) {
	s.Lock()
	defer s.Unlock()
	data, err := json.Marshal(s.state)
	return snapshot(data), err
}

func (s *store) Restore(source io.ReadCloser) error {
	var restored state
	if err := json.NewDecoder(source).Decode(&restored); err != nil {
		return err
	}
	s.Lock()
	defer s.Unlock()
	s.state = restored
	log.Printf("applied %d %s", s.Index, s.digest())
	return nil
}

type snapshot []byte

func (data snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(data); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}
