package main

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

const enqueueTimeout = time.Second

type server struct {
	node *raft.Raft
	data *store
}

func (s *server) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	result := s.route(request)
	w.WriteHeader(result.status)
	json.NewEncoder(w).Encode(result.body)
}

func (s *server) route(request *http.Request) reply {
	resource, name, _ := strings.Cut(strings.TrimPrefix(request.URL.Path, "/"), "/")
	switch request.Method + " " + resource {
	case "GET keys", "PUT keys", "POST keys", "DELETE keys":
		return s.propose(request, name)
	case "GET status":
		return s.status()
	case "GET members":
		return reply{http.StatusOK, s.node.GetConfiguration().Configuration().Servers}
	case "PUT members":
		return s.await(s.node.AddVoter(raft.ServerID(name), address(name), 0, enqueueTimeout))
	case "DELETE members":
		return s.await(s.node.RemoveServer(raft.ServerID(name), 0, enqueueTimeout))
	case "POST snapshot":
		return s.await(s.node.Snapshot())
	case "POST leader":
		return s.await(s.node.LeadershipTransferToServer(raft.ServerID(name), address(name)))
	}
	return reply{http.StatusBadRequest, "unknown request"}
}

func (s *server) propose(request *http.Request, key string) reply {
	var c command
	if err := json.NewDecoder(request.Body).Decode(&c); err != nil && err != io.EOF {
		return reply{http.StatusBadRequest, err.Error()}
	}
	c.Method, c.Key = request.Method, key
	entry, err := json.Marshal(c)
	check(err)
	future := s.node.Apply(entry, enqueueTimeout)
	if result := s.await(future); result.status != http.StatusOK {
		return result
	}
	return future.Response().(reply)
}

// await waits for an operation. After 421 and 503 it has certainly not happened; after 500 it may have.
func (s *server) await(future raft.Future) reply {
	switch err := future.Error(); err {
	case nil, raft.ErrNothingNewToSnapshot:
		return reply{http.StatusOK, true}
	case raft.ErrNotLeader:
		return reply{http.StatusMisdirectedRequest, map[string]any{"leader": s.node.Leader()}}
	case raft.ErrEnqueueTimeout, raft.ErrLeadershipTransferInProgress:
		return reply{http.StatusServiceUnavailable, err.Error()}
	default:
		return reply{http.StatusInternalServerError, err.Error()}
	}
}

func (s *server) status() reply {
	stats := s.node.Stats()
	s.data.Lock()
	defer s.data.Unlock()
	return reply{http.StatusOK, map[string]any{
		"role":    strings.ToLower(stats["state"]),
		"term":    json.Number(stats["term"]),
		"leader":  s.node.Leader(),
		"applied": s.data.Index,
		"digest":  s.data.digest(),
	}}
}
