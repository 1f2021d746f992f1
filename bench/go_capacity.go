// Loads for a large store, with etcd's own client.  Each one prints its figures as a JSON object.
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/etcdserver/api/v3rpc/rpctypes"
)

const (
	prefix      = "data/"
	connections = 8
	fillers     = 16
	putsAtOnce  = 50
	pageKeys    = 500
	// A call is not given up early, so that the whole length of a stall is measured.
	patience = 5 * time.Minute
)

var (
	keys     = flag.Int("keys", 100000, "")
	size     = flag.Int("size", 2000, "bytes of a value")
	callers  = flag.Int("callers", 64, "")
	rate     = flag.Int("rate", 500, "writes a second of the load `steady`")
	duration = flag.Duration("duration", 20*time.Second, "")
	noise    = make([]byte, 16<<20)
)

// scatter maps different numbers to different numbers, in an order that looks random.
func scatter(number int) uint64 {
	mixed := uint64(number+1) * 0x9e3779b97f4a7c15
	return (mixed ^ mixed>>31) * 0xbf58476d1ce4e5b9
}

func key(number int) string { return fmt.Sprintf("%s%016x", prefix, scatter(number)) }

// value begins with the key's number, and does not compress.  Each write of a key stores the same.
func value(number int) []byte {
	start := scatter(number) % uint64(len(noise)-*size)
	result := append([]byte{}, noise[start:start+uint64(*size)]...)
	binary.BigEndian.PutUint64(result, uint64(number))
	return result
}

// calls counts calls, and knows the longest.
type calls struct {
	sync.Mutex
	count   int
	longest time.Duration
}

func (all *calls) make(call func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	began := time.Now()
	call(ctx)
	took := time.Since(began)
	all.Lock()
	defer all.Unlock()
	all.count++
	if took > all.longest {
		all.longest = took
	}
}

func (all *calls) since(began time.Time) figures {
	seconds := time.Since(began).Seconds()
	return figures{"seconds": seconds, "rate": float64(all.count) / seconds, "longest": all.longest.Seconds()}
}

// fill stores each key once, as fast as the cluster accepts them.
func fill() figures {
	var all calls
	var next atomic.Int64
	clients, began := connect(connections), time.Now()
	inParallel(fillers, func(i int) {
		for {
			end := int(next.Add(putsAtOnce))
			var puts []clientv3.Op
			for number := end - putsAtOnce; number < end && number < *keys; number++ {
				puts = append(puts, clientv3.OpPut(key(number), string(value(number))))
			}
			if puts == nil {
				return
			}
			all.make(func(ctx context.Context) { must(clients[i%connections].Txn(ctx).Then(puts...).Commit()) })
		}
	})
	return all.since(began)
}

func repeat(call func(context.Context, *clientv3.Client, int)) figures {
	var all calls
	clients, began := connect(connections), time.Now()
	inParallel(*callers, func(i int) {
		random := rand.New(rand.NewSource(began.UnixNano() + int64(i)))
		for time.Since(began) < *duration {
			all.make(func(ctx context.Context) { call(ctx, clients[i%connections], random.Intn(*keys)) })
		}
	})
	return all.since(began)
}

// putOne retries a write that the server gives up during a stall, so that the whole stall counts.
func putOne(ctx context.Context, client *clientv3.Client, number int) {
	reply, err := client.Put(ctx, key(number), string(value(number)))
	for err == rpctypes.ErrTimeout {
		reply, err = client.Put(ctx, key(number), string(value(number)))
	}
	must(reply, err)
}

func getOne(ctx context.Context, client *clientv3.Client, number int) {
	found := must(client.Get(ctx, key(number))).Kvs
	if len(found) != 1 || !bytes.Equal(found[0].Value, value(number)) {
		log.Fatal("a wrong value of ", key(number))
	}
}

func endOfInput() chan bool {
	ended := make(chan bool)
	go func() {
		must(io.ReadAll(os.Stdin))
		close(ended)
	}()
	return ended
}

// steady overwrites keys at a fixed rate until the end of the input, however long each write takes.
func steady() figures {
	var all calls
	var running sync.WaitGroup
	clients, began, ended := connect(connections), time.Now(), endOfInput()
	random := rand.New(rand.NewSource(began.UnixNano()))
	for sent := 0; ; sent++ {
		select {
		case <-ended:
			running.Wait()
			return all.since(began)
		case <-time.After(time.Until(began.Add(time.Duration(sent) * time.Second / time.Duration(*rate)))):
		}
		running.Add(1)
		go func(client *clientv3.Client, number int) {
			defer running.Done()
			all.make(func(ctx context.Context) { putOne(ctx, client, number) })
		}(clients[sent%connections], random.Intn(*keys))
	}
}

// leases renews a lease of five seconds on each connection until the end of the input.
func leases() figures {
	var lost atomic.Int64
	clients, ended, ctx := connect(connections), endOfInput(), context.Background()
	inParallel(connections, func(i int) {
		lease := must(clients[i].Grant(ctx, 5)).ID
		renewals := must(clients[i].KeepAlive(ctx, lease))
		go func() {
			for range renewals {
			}
		}()
		<-ended
		if must(clients[i].TimeToLive(ctx, lease)).TTL < 0 {
			lost.Add(1)
		}
	})
	return figures{"lost": float64(lost.Load())}
}

// firstPage lists one page, for which the server counts all keys.
func firstPage() figures {
	var all calls
	client, began := connect(connections)[0], time.Now()
	all.make(func(ctx context.Context) {
		must(client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(pageKeys)))
	})
	return all.since(began)
}

// verify lists all keys in pages, and compares each with what was stored.
func verify() figures {
	client, began, ctx := connect(connections)[0], time.Now(), context.Background()
	start, count := prefix, 0
	for more := true; more; {
		end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix))
		page := must(client.Get(ctx, start, end, clientv3.WithLimit(pageKeys)))
		if page.Count != int64(*keys-count) {
			log.Fatal("a page has the count ", page.Count, " in place of ", *keys-count)
		}
		for _, item := range page.Kvs {
			number := int(binary.BigEndian.Uint64(item.Value))
			isKnown := number < *keys && string(item.Key) == key(number) && string(item.Key) >= start
			if !isKnown || !bytes.Equal(item.Value, value(number)) {
				log.Fatal("a wrong key or value: ", string(item.Key))
			}
			start = string(item.Key) + "\x00"
		}
		count, more = count+len(page.Kvs), page.More
	}
	if count != *keys {
		log.Fatal(count, " keys were listed")
	}
	return figures{"seconds": time.Since(began).Seconds()}
}

func main() {
	rand.New(rand.NewSource(1)).Read(noise)
	run(map[string]func() figures{
		"fill": fill, "steady": steady, "leases": leases, "page": firstPage, "verify": verify,
		"put": func() figures { return repeat(putOne) },
		"get": func() figures { return repeat(getOne) },
	})
}
