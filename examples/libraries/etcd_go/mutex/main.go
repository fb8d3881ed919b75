// Takes and releases the Mutex of etcd's package concurrency on request. The argument is the cluster's address.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ",")})
	if err != nil {
		log.Fatal(err)
	}
	var request struct{ F string }
	var mutex *concurrency.Mutex
	for requests := json.NewDecoder(os.Stdin); requests.Decode(&request) == nil; {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		switch request.F {
		case "open":
			var session *concurrency.Session
			if session, err = concurrency.NewSession(client, concurrency.WithTTL(3)); err == nil {
				mutex = concurrency.NewMutex(session, "/mutex")
			}
		case "acquire":
			err = mutex.Lock(ctx)
		case "release":
			err = mutex.Unlock(ctx)
		}
		cancel()
		fmt.Printf("{\"type\": %q}\n", map[bool]string{true: "ok", false: "info"}[err == nil])
	}
}
