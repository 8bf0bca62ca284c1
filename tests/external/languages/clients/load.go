// A client for support/stock_clients.py, with the channel of examples/go. The test copies it there.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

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

func largeBurst(nodes *grpc.ClientConn, count int, valueBytes string) error {
	size, err := strconv.Atoi(valueBytes)
	if err != nil {
		return err
	}
	store, value := api.NewDistributedStorageEngineClient(nodes), make([]byte, size)
	rand.Read(value)
	var calls sync.WaitGroup
	for range count {
		set := newStep("store/Set", store.Set, &api.SetRequest{Key: newID(), Value: value})
		calls.Go(func() { set.run(60 * time.Second) })
	}
	calls.Wait()
	return nil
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

// A method is one of the store, with serialized messages.
type method func(context.Context, []byte) ([]byte, error)

func newMethod[Request, Response proto.Message](call func(context.Context, Request, ...grpc.CallOption) (Response, error)) method {
	return func(ctx context.Context, serialized []byte) ([]byte, error) {
		var request Request
		request = request.ProtoReflect().New().Interface().(Request)
		if err := proto.Unmarshal(serialized, request); err != nil {
			return nil, err
		}
		response, err := call(ctx, request)
		if err != nil {
			return nil, err
		}
		return proto.Marshal(response)
	}
}

func obey(methods map[string]method, words []string) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if len(words) > 3 {
		ctx = metadata.AppendToOutgoingContext(ctx, "ringhold-request-id", words[3])
	}
	request, err := hex.DecodeString(words[2])
	if err != nil {
		log.Fatal(err)
	}
	if response, err := methods[words[1]](ctx, request); err != nil {
		fmt.Printf("%s %d %q\n", words[0], status.Code(err), err)
	} else {
		fmt.Printf("%s 0 %x\n", words[0], response)
	}
}

func remote(nodes *grpc.ClientConn) error {
	store := api.NewDistributedStorageEngineClient(nodes)
	methods := map[string]method{
		"Set": newMethod(store.Set), "Get": newMethod(store.Get),
		"Delete": newMethod(store.Delete), "GetByIndex": newMethod(store.GetByIndex),
	}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		go obey(methods, strings.Fields(lines.Text()))
	}
	return lines.Err()
}

func open(endpoints, serviceConfig string) (*grpc.ClientConn, error) {
	if serviceConfig == "" {
		return channel.Open(endpoints)
	}
	plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
	return channel.Dial(endpoints, grpc.WithDefaultServiceConfig(serviceConfig), plaintext, grpc.WithNoProxy())
}

func main() {
	number, err := strconv.Atoi(os.Args[4])
	if err != nil {
		log.Fatal(err)
	}
	nodes, err := open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	defer nodes.Close()
	switch os.Args[3] {
	case "burst":
		burst(nodes, number)
	case "large-burst":
		err = largeBurst(nodes, number, os.Args[5])
	case "load":
		err = load(nodes, time.Duration(number)*time.Millisecond)
	case "remote":
		err = remote(nodes)
	}
	if err != nil {
		log.Fatal(err)
	}
}
