// Loads with etcd's own client.  Each one prints its figures as a JSON object.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"os"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
	"go.etcd.io/etcd/clientv3"
	"google.golang.org/grpc"
)

var (
	sockets     = flag.String("websockets", "", "addresses of uring's own API, for the watchers")
	callers     = flag.Int("callers", 64, "callers or watchers")
	connections = flag.Int("connections", 8, "")
	keys        = flag.Int("keys", 100000, "")
	size        = flag.Int("size", 256, "bytes of a value")
	prefix      = flag.String("prefix", "00256-", "")
	revision    = flag.Int64("revision", 0, "where watches resume")
	ttl         = flag.Int64("ttl", 10, "seconds of a lease")
	duration    = flag.Duration("duration", 4*time.Second, "")
	deadline    = flag.Duration("deadline", 5*time.Second, "of each measured call; 0 for none")
	ctx         = context.Background()
)

func key(number int) string { return fmt.Sprintf("%s%010d", *prefix, number) }

// withDeadline makes a call as programs do.  The time that is left goes into a header, which
// therefore differs from call to call.
func withDeadline(call func(context.Context, int), i int) {
	if *deadline == 0 {
		call(ctx, i)
		return
	}
	limited, cancel := context.WithTimeout(ctx, *deadline)
	defer cancel()
	call(limited, i)
}

// repeat lets callers make calls for the duration.  Each call counts as `weight` requests.
func repeat(count int, weight int, call func(context.Context, int)) figures {
	times := make([][]time.Duration, count)
	end := time.Now().Add(*duration)
	inParallel(count, func(i int) {
		for began := time.Now(); began.Before(end); began = time.Now() {
			withDeadline(call, i)
			times[i] = append(times[i], time.Since(began))
		}
	})
	var all []time.Duration
	for _, each := range times {
		all = append(all, each...)
	}
	sort.Slice(all, func(a, b int) bool { return all[a] < all[b] })
	ms := func(share float64) float64 { return all[int(share*float64(len(all)))].Seconds() * 1000 }
	sent := float64(len(all) * weight)
	return figures{"sent": sent, "rate": sent / duration.Seconds(), "p50_ms": ms(0.5), "p99_ms": ms(0.99)}
}

func put() figures {
	clients, value := connect(*connections), strings.Repeat("v", *size)
	return repeat(*callers, 1, func(ctx context.Context, i int) {
		must(clients[i%len(clients)].Put(ctx, key(rand.Intn(*keys)), value))
	})
}

func get() figures {
	clients := connect(*connections)
	return repeat(*callers, 1, func(ctx context.Context, i int) {
		if len(must(clients[i%len(clients)].Get(ctx, key(rand.Intn(*keys)))).Kvs) != 1 {
			log.Fatal("a key is missing")
		}
	})
}

// txn updates a key as Kubernetes does: it compares the revision, and either puts or gets.
func txn() figures {
	clients, value := connect(*connections), strings.Repeat("v", *size)
	return repeat(*callers, 1, func(ctx context.Context, i int) {
		name := key(rand.Intn(*keys))
		holds := clientv3.Compare(clientv3.ModRevision(name), ">", -1)
		update := clients[i%len(clients)].Txn(ctx).If(holds).Then(clientv3.OpPut(name, value))
		must(update.Else(clientv3.OpGet(name)).Commit())
	})
}

// watch puts one key after the other, each when all watchers have got the one before.
func watch() figures {
	var missing sync.WaitGroup
	if *sockets == "" {
		watchByGrpc(&missing)
	} else {
		watchByWebSocket(&missing)
	}
	client, value := connect(1)[0], strings.Repeat("v", *size)
	return repeat(1, *callers, func(ctx context.Context, _ int) {
		missing.Add(*callers)
		must(client.Put(ctx, key(0), value))
		missing.Wait()
	})
}

func watchByGrpc(missing *sync.WaitGroup) {
	clients := connect(*connections)
	inParallel(*callers, func(i int) {
		options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithCreatedNotify()}
		responses := clients[i%len(clients)].Watch(ctx, *prefix, options...)
		<-responses
		go func() {
			for response := range responses {
				missing.Add(-len(response.Events))
			}
			log.Fatal("a watch has ended")
		}()
	})
}

// watchByWebSocket counts the messages without decoding them: Go's decoder of JSON takes longer
// than the nodes.
func watchByWebSocket(missing *sync.WaitGroup) {
	addresses, dialer := strings.Split(*sockets, ","), websocket.Dialer{Subprotocols: []string{"uring.2"}}
	inParallel(*connections, func(i int) {
		socket, _, err := dialer.Dial("ws://"+addresses[i%len(addresses)]+"/uring", nil)
		must(0, err)
		receive := func(start string) {
			_, message, err := socket.ReadMessage()
			if err != nil || !bytes.HasPrefix(message, []byte(start)) {
				log.Fatal("unexpected message: ", string(message), err)
			}
		}
		for rid := i; rid < *callers; rid += *connections {
			arguments := map[string]any{"rid": rid + 1, "channel": "kv", "prefix": *prefix}
			must(0, socket.WriteJSON(map[string]any{"Watch": arguments}))
			receive(`{"Subscribed"`)
		}
		go func() {
			for {
				receive(`{"Msg"`)
				missing.Done()
			}
		}()
	})
}

// fill stores all keys, 100 in each transaction, and reports the revision before them.
func fill() figures {
	client, value := connect(1)[0], strings.Repeat("v", *size)
	before := must(client.Get(ctx, *prefix)).Header.Revision
	for first := 0; first < *keys; first += 100 {
		var puts []clientv3.Op
		for number := first; number < first+100 && number < *keys; number++ {
			puts = append(puts, clientv3.OpPut(key(number), value))
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	}
	return figures{"revision": float64(before)}
}

// resume lets each watcher wait for the first change of its own key.
func resume() figures {
	clients := connect(*connections)
	inParallel(*callers, func(i int) {
		response := <-clients[i%len(clients)].Watch(ctx, key(i), clientv3.WithRev(*revision))
		if len(response.Events) == 0 {
			log.Fatal("a watch has no event: ", response.Err())
		}
	})
	return figures{}
}

// pages reads all keys at one revision, 500 at a time, as Kubernetes does.
func pages() figures {
	client, start, at, count := connect(1)[0], *prefix, int64(0), 0
	for more := true; more; {
		end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(*prefix))
		page := must(client.Get(ctx, start, end, clientv3.WithLimit(500), clientv3.WithRev(at)))
		if page.Count != int64(*keys-count) {
			log.Fatal("a page has the count ", page.Count)
		}
		if at == 0 {
			at = page.Header.Revision
		}
		count += len(page.Kvs)
		start, more = string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", page.More
	}
	return figures{}
}

// connectToAny returns a client with one connection, to the given node or else to any other one.
// With several endpoints, a client would connect to all of them.
func connectToAny(node int) *clientv3.Client {
	addresses := strings.Split(*endpoints, ",")
	first := addresses[node%len(addresses)]
	dial := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		connection, err := net.Dial("tcp", first)
		for _, other := range rand.Perm(len(addresses)) {
			if err != nil {
				connection, err = net.Dial("tcp", addresses[other])
			}
		}
		return connection, err
	})
	config := clientv3.Config{Endpoints: []string{first}, DialOptions: []grpc.DialOption{dial}}
	return must(clientv3.New(config))
}

// fleet lets each caller hold a connection, a lease and a watch until the end of the input.
func fleet() figures {
	clients, leases := make([]*clientv3.Client, *callers), make([]clientv3.LeaseID, *callers)
	turn, interval := make(chan bool, 32), time.Duration(*ttl)*time.Second/3
	var isOver atomic.Bool
	inParallel(*callers, func(i int) {
		time.Sleep(interval * time.Duration(i) / time.Duration(*callers)) // spreads the renewals evenly
		turn <- true
		clients[i] = connectToAny(i)
		leases[i] = must(clients[i].Grant(ctx, *ttl)).ID
		renewals := must(clients[i].KeepAlive(ctx, leases[i]))
		go func() {
			for range renewals {
			}
			if !isOver.Load() {
				log.Print("client ", i, " has lost its lease")
			}
		}()
		<-clients[i].Watch(ctx, fmt.Sprint("fleet/", i), clientv3.WithCreatedNotify())
		<-turn
	})
	fmt.Println("ready")
	must(io.ReadAll(os.Stdin))
	isOver.Store(true)
	var kept atomic.Int64
	inParallel(*callers, func(i int) {
		turn <- true
		if _, err := clients[i].Revoke(ctx, leases[i]); err == nil {
			kept.Add(1)
		} else {
			log.Print("client ", i, " cannot revoke its lease: ", err)
		}
		<-turn
	})
	return figures{"kept_leases": float64(kept.Load())}
}

func main() {
	run(map[string]func() figures{
		"put": put, "get": get, "txn": txn, "watch": watch, "fill": fill, "resume": resume,
		"pages": pages, "fleet": fleet,
	})
}
