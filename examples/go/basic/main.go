// Stores and finds a record, and counts a visit with gRPC's own retries. See docs/guide/other-languages.md.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"example/gen/ringhold/api"
	pb "example/gen/ringhold/v1"
)

// The writes of DistributedStorageEngine have no request id, so the policy leaves that service out.
const serviceConfig = `{
  "loadBalancingConfig": [{"round_robin": {}}],
  "methodConfig": [{
    "name": [{"service": "ringhold.v1.KV"}],
    "retryPolicy": {
      "maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
      "retryableStatusCodes": ["UNAVAILABLE", "RESOURCE_EXHAUSTED"]
    }
  }]
}`

// connect returns one channel that spreads its calls over all reachable endpoints.
func connect(endpoints []string) (*grpc.ClientConn, error) {
	var state resolver.State
	for _, endpoint := range endpoints {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	nodes := manual.NewBuilderWithScheme("ringhold")
	nodes.InitialState(state)
	return grpc.NewClient("ringhold:///cluster", grpc.WithResolvers(nodes), grpc.WithNoProxy(),
		grpc.WithDefaultServiceConfig(serviceConfig), grpc.WithTransportCredentials(insecure.NewCredentials()))
}

func run() error {
	endpoints := cmp.Or(os.Getenv("RINGHOLD_ENDPOINTS"), "127.0.0.1:50051,127.0.0.1:50053,127.0.0.1:50055")
	channel, err := connect(strings.Split(endpoints, ","))
	if err != nil {
		return err
	}
	defer channel.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	store := api.NewDistributedStorageEngineClient(channel)
	_, err = store.Set(ctx, &api.SetRequest{Key: []byte("pet/1"), Value: []byte("Rex"), Index: "species", IndexValue: []byte("dog")})
	if err != nil {
		return err
	}
	found, err := store.GetByIndex(ctx, &api.GetByIndexRequest{Index: "species", Value: []byte("dog")})
	if err != nil {
		return err
	}
	fmt.Printf("%s\n", found.Keys)

	request := &pb.IncrementRequest{Key: []byte("visits/pets"), Delta: 1, RequestId: []byte(rand.Text())}
	response, err := pb.NewKVClient(channel).Increment(ctx, request)
	if err != nil {
		return fmt.Errorf("the visit may or may not have been counted: %w", err)
	}
	fmt.Println("visit", response.Number)
	return nil
}

func main() {
	log.SetFlags(0)
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
