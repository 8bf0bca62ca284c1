package example;

import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
import io.grpc.EquivalentAddressGroup;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.StatusOr;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** Connects to all nodes of a cluster. See docs/guide/other-languages.md. */
public final class Channels {
  static {
    NameResolverRegistry.getDefaultRegistry().register(new ListResolverProvider());
  }

  private Channels() {}

  /** Returns a channel to a DNS name with a port, or to a list of addresses separated by commas. */
  public static ManagedChannel open(String endpoints, String serviceConfig) {
    String target = (endpoints.contains(",") ? "list:///" : "dns:///") + endpoints;
    return Grpc.newChannelBuilder(target, InsecureChannelCredentials.create())
        .defaultServiceConfig(new Gson().fromJson(serviceConfig, new TypeToken<Map<String, ?>>() {}))
        .maxRetryAttempts(15)
        .keepAliveTime(10, TimeUnit.SECONDS)
        .keepAliveTimeout(3, TimeUnit.SECONDS)
        .build();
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
