// The parts that go_client.go and go_capacity.go share.  Each is compiled together with this file.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"os"
	"strings"
	"sync"

	"go.etcd.io/etcd/clientv3"
)

var endpoints = flag.String("endpoints", "127.0.0.1:2379", "addresses of etcd's API")

type figures map[string]float64

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

// connect returns clients, each of which uses one of the nodes.
func connect(count int) []*clientv3.Client {
	addresses := strings.Split(*endpoints, ",")
	clients := make([]*clientv3.Client, count)
	for i := range clients {
		config := clientv3.Config{Endpoints: []string{addresses[i%len(addresses)]}}
		clients[i] = must(clientv3.New(config))
	}
	return clients
}

func inParallel(count int, work func(int)) {
	var group sync.WaitGroup
	for i := 0; i < count; i++ {
		group.Add(1)
		go func(i int) {
			defer group.Done()
			work(i)
		}(i)
	}
	group.Wait()
}

// run runs the load that the command line names, and prints its figures.
func run(loads map[string]func() figures) {
	flag.Parse()
	must(0, json.NewEncoder(os.Stdout).Encode(loads[flag.Arg(0)]()))
}
