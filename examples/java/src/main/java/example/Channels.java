package example;

import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.EquivalentAddressGroup;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.StatusOr;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/** Connects to all nodes of a cluster. See docs/guide/other-languages.md. */
public final class Channels {
  static {
    NameResolverRegistry.getDefaultRegistry().register(new ListResolverProvider());
  }

  private Channels() {}

  /**
   * Returns a channel that gives each call a request ID, and retries writes as well as reads. It takes a DNS name with
   * a port, or a list of addresses separated by commas. It reads the service config relative to the working directory.
   */
  public static ManagedChannel open(String endpoints) throws IOException {
    String serviceConfig = Files.readString(Path.of("../service-config-with-ids.json"));
    return Grpc.newChannelBuilder(target(endpoints), InsecureChannelCredentials.create())
        .intercept(new RequestIds())
        .defaultServiceConfig(new Gson().fromJson(serviceConfig, new TypeToken<Map<String, ?>>() {}))
        .disableServiceConfigLookUp() // otherwise, a config from DNS could replace this one
        .maxRetryAttempts(15)
        // gRPC retries only what fits in both buffers. The largest request has 4 MiB, plus its framing.
        .perRpcBufferLimit(5 << 20)
        .retryBufferSize(Long.MAX_VALUE)
        .keepAliveTime(10, TimeUnit.SECONDS)
        .keepAliveTimeout(3, TimeUnit.SECONDS)
        .build();
  }

  private static final class RequestIds implements ClientInterceptor {
    private static final Metadata.Key<String> ID = Metadata.Key.of("ringhold-request-id", Metadata.ASCII_STRING_MARSHALLER);

    @Override
    public <Q, R> ClientCall<Q, R> interceptCall(MethodDescriptor<Q, R> method, CallOptions options, Channel next) {
      return new SimpleForwardingClientCall<>(next.newCall(method, options)) {
        @Override
        public void start(Listener<R> listener, Metadata headers) {
          var copy = new Metadata();
          copy.merge(headers);
          if (!copy.containsKey(ID)) {
            copy.put(ID, UUID.randomUUID().toString());
          }
          super.start(listener, copy);
        }
      };
    }
  }

  static String target(String endpoints) {
    return (endpoints.contains(",") ? "list:///" : "dns:///") + endpoints;
  }

  /** Resolves "list:///HOST:PORT,HOST:PORT", because grpc-java has no scheme for a fixed list. */
  private static final class ListResolverProvider extends NameResolverProvider {
    @Override
    public String getDefaultScheme() {
      return "list";
    }

    @Override
    protected boolean isAvailable() {
      return true;
    }

    @Override
    protected int priority() {
      return 0; // DNS remains the default
    }

    @Override
    public NameResolver newNameResolver(URI target, NameResolver.Args args) {
      List<EquivalentAddressGroup> nodes = new ArrayList<>();
      for (String endpoint : target.getPath().substring(1).split(",")) {
        URI address = URI.create("//" + endpoint);
        nodes.add(new EquivalentAddressGroup(new InetSocketAddress(address.getHost(), address.getPort())));
      }
      return new NameResolver() {
        @Override
        public String getServiceAuthority() {
          return "ringhold";
        }

        @Override
        public void start(Listener2 listener) {
          listener.onResult(ResolutionResult.newBuilder().setAddressesOrError(StatusOr.fromValue(nodes)).build());
        }

        @Override
        public void shutdown() {}
      };
    }
  }
}
