// A client for support/stock_clients.py, with the channel of examples/go. The test copies it there.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"example/channel"
	"example/gen/ringhold/api"
	pb "example/gen/ringhold/v1"
)

const workersPerService = 4

type step struct {
	name string
	call func(context.Context) error
}

func newStep[Request, Response any](
	name string, method func(context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) step {
	return step{name, func(ctx context.Context) error {
		_, err := method(ctx, request)
		return err
	}}
}

// run reports the call, and returns whether it has succeeded.
func (s step) run(timeout time.Duration) bool {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	outcome := status.Convert(s.call(ctx))
	fmt.Printf("%s %d %d %q\n", s.name, began.UnixMilli(), outcome.Code(), outcome.Message())
	return outcome.Err() == nil
}

func newID() []byte {
	return []byte(rand.Text())
}

func storeSteps(nodes *grpc.ClientConn) []step {
	store, key := api.NewDistributedStorageEngineClient(nodes), newID()
	return []step{
		newStep("store/Set", store.Set, &api.SetRequest{Key: key, Value: key, Index: "load", IndexValue: key}),
		newStep("store/Get", store.Get, &api.GetRequest{Key: key}),
		newStep("store/GetByIndex", store.GetByIndex, &api.GetByIndexRequest{Index: "load", Value: key}),
		newStep("store/Delete", store.Delete, &api.DeleteRequest{Key: key}),
	}
}

func kvSteps(nodes *grpc.ClientConn) []step {
	kv, key := pb.NewKVClient(nodes), newID()
	entries := []*pb.IndexEntry{{Name: "load", Value: key}}
	match := &pb.GetByIndexRequest_Equals{Equals: key}
	return []step{
		newStep("kv/Set", kv.Set, &pb.SetRequest{Key: key, Value: key, Indexes: entries, RequestId: newID()}),
		newStep("kv/Get", kv.Get, &pb.GetRequest{Key: key}),
		newStep("kv/GetByIndex", kv.GetByIndex, &pb.GetByIndexRequest{Index: "load", Match: match}),
		newStep("kv/Delete", kv.Delete, &pb.DeleteRequest{Key: key, RequestId: newID()}),
	}
}

var services = []func(*grpc.ClientConn) []step{storeSteps, kvSteps}

func burst(nodes *grpc.ClientConn, count int) {
	for _, steps := range services {
		var calls sync.WaitGroup
		for range count {
			calls.Go(func() { steps(nodes)[0].run(120 * time.Second) })
		}
		calls.Wait()
	}
}

func load(nodes *grpc.ClientConn, pause time.Duration) error {
	var ended atomic.Bool
	var workers sync.WaitGroup
	for worker := range len(services) * workersPerService {
		workers.Go(func() {
			for ; !ended.Load(); time.Sleep(pause) {
				for _, step := range services[worker%len(services)](nodes) {
					if !step.run(10 * time.Second) {
						break
					}
				}
			}
		})
	}
	_, err := io.ReadAll(os.Stdin)
	ended.Store(true)
	workers.Wait()
	return err
}

func main() {
	number, err := strconv.Atoi(os.Args[4])
	if err != nil {
		log.Fatal(err)
	}
	nodes, err := channel.Open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	defer nodes.Close()
	if os.Args[3] == "burst" {
		burst(nodes, number)
	} else if err := load(nodes, time.Duration(number)*time.Millisecond); err != nil {
		log.Fatal(err)
	}
}
