// Package channel connects to all nodes of a cluster. See docs/guide/other-languages.md.
package channel

import (
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // Without this import, gRPC ignores healthCheckConfig.
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// Open returns a channel to a DNS name with a port, or to a list of addresses separated by commas.
func Open(endpoints, serviceConfig string) (*grpc.ClientConn, error) {
	options := []grpc.DialOption{
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithMaxCallAttempts(15),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(),
	}
	if !strings.Contains(endpoints, ",") {
		return grpc.NewClient("dns:///"+endpoints, options...)
	}
	return grpc.NewClient("list:///ringhold", append(options, grpc.WithResolvers(listResolver(endpoints)))...)
}

func listResolver(endpoints string) resolver.Builder {
	var state resolver.State
	for endpoint := range strings.SplitSeq(endpoints, ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	builder := manual.NewBuilderWithScheme("list")
	builder.InitialState(state)
	return builder
}
