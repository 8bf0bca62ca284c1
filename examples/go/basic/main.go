// Stores and finds a record, and counts a visit with gRPC's own retries. See docs/guide/other-languages.md.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"example/channel"
	"example/gen/ringhold/api"
	pb "example/gen/ringhold/v1"
)

func run() error {
	endpoints := cmp.Or(os.Getenv("RINGHOLD_ENDPOINTS"), "127.0.0.1:50051,127.0.0.1:50053,127.0.0.1:50055")
	nodes, err := channel.Open(endpoints)
	if err != nil {
		return err
	}
	defer nodes.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	store := api.NewDistributedStorageEngineClient(nodes)
	_, err = store.Set(ctx, &api.SetRequest{Key: []byte("pet/1"), Value: []byte("Rex"), Index: "species", IndexValue: []byte("dog")})
	if err != nil {
		return err
	}
	found, err := store.GetByIndex(ctx, &api.GetByIndexRequest{Index: "species", Value: []byte("dog")})
	if err != nil {
		return err
	}
	fmt.Printf("%s\n", found.Keys)

	request := &pb.IncrementRequest{Key: []byte("visits/pets"), Delta: 1}
	response, err := pb.NewKVClient(nodes).Increment(ctx, request)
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
