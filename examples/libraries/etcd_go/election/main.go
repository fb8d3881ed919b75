// Takes part in an election with etcd's package concurrency. The argument is the cluster's address.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ",")})
	if err != nil {
		log.Fatal(err)
	}
	for {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(2))
		if err != nil {
			log.Print(err)
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		go func() { <-session.Done(); cancel() }()
		if concurrency.NewElection(session, "/election").Campaign(ctx, "") == nil {
			fmt.Println("leading")
			<-session.Done()
			fmt.Println("stopped")
		}
		session.Orphan()
	}
}
