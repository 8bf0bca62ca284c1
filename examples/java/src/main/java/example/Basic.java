package example;

import static com.google.protobuf.ByteString.copyFromUtf8;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.protobuf.ByteString;
import io.grpc.ManagedChannel;
import java.io.IOException;
import ringhold.api.DistributedStorageEngineGrpc;
import ringhold.api.GetByIndexRequest;
import ringhold.api.SetRequest;
import ringhold.v1.IncrementRequest;
import ringhold.v1.KVGrpc;

/** Stores and finds a record, and counts a visit with gRPC's own retries. See docs/guide/other-languages.md. */
final class Basic {
  private static final String DEV_ENDPOINTS = "127.0.0.1:50051,127.0.0.1:50053,127.0.0.1:50055";

  void main() throws IOException {
    String endpoints = System.getenv().getOrDefault("RINGHOLD_ENDPOINTS", DEV_ENDPOINTS);
    ManagedChannel channel = Channels.open(endpoints);
    try {
      storeAndFind(channel);
      countVisit(channel);
    } finally {
      channel.shutdownNow();
    }
  }

  private static void storeAndFind(ManagedChannel channel) {
    var store = DistributedStorageEngineGrpc.newBlockingStub(channel);
    var pet = SetRequest.newBuilder().setKey(copyFromUtf8("pet/1")).setValue(copyFromUtf8("Rex"));
    store.withDeadlineAfter(10, SECONDS).set(pet.setIndex("species").setIndexValue(copyFromUtf8("dog")).build());
    var query = GetByIndexRequest.newBuilder().setIndex("species").setValue(copyFromUtf8("dog"));
    var found = store.withDeadlineAfter(10, SECONDS).getByIndex(query.build());
    IO.println(found.getKeysList().stream().map(ByteString::toStringUtf8).toList());
  }

  private static void countVisit(ManagedChannel channel) {
    var request = IncrementRequest.newBuilder().setKey(copyFromUtf8("visits/pets")).setDelta(1).build();
    var response = KVGrpc.newBlockingStub(channel).withDeadlineAfter(10, SECONDS).increment(request);
    IO.println("visit " + response.getNumber());
  }
}
