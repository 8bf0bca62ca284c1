package example;

import static io.grpc.stub.ClientCalls.futureUnaryCall;

import com.google.common.util.concurrent.ListenableFuture;
import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Message;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.stub.MetadataUtils;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import ringhold.api.DistributedStorageEngineGrpc;
import ringhold.v1.IndexEntry;
import ringhold.v1.KVGrpc;

/** A client for support/stock_clients.py, with the channel of examples/java. The test copies it there. */
final class Load {
  private static final int WORKERS_PER_SERVICE = 4;
  private static final List<Function<ByteString, List<Step<?>>>> SERVICES = List.of(Load::storeSteps, Load::kvSteps);

  private record Step<Request>(String name, MethodDescriptor<Request, ?> method, Request request) {
    Call start(ManagedChannel channel, int timeoutS) {
      long began = System.currentTimeMillis();
      var options = CallOptions.DEFAULT.withDeadlineAfter(timeoutS, TimeUnit.SECONDS);
      return new Call(name, began, futureUnaryCall(channel.newCall(method, options), request));
    }
  }

  private record Call(String name, long began, ListenableFuture<?> response) {
    /** Waits for the call, reports it, and returns whether it has succeeded. */
    boolean report() throws InterruptedException {
      Status status = Status.OK;
      try {
        response.get();
      } catch (ExecutionException error) {
        status = Status.fromThrowable(error);
      }
      String message = String.valueOf(status.getDescription()).replaceAll("\\s+", " ");
      IO.println(name + " " + began + " " + status.getCode().value() + " " + message);
      return status.isOk();
    }
  }

  private static ByteString newId() {
    return ByteString.copyFromUtf8(UUID.randomUUID().toString());
  }

  private static List<Step<?>> storeSteps(ByteString key) {
    var set = ringhold.api.SetRequest.newBuilder().setKey(key).setValue(key).setIndex("load").setIndexValue(key);
    var get = ringhold.api.GetRequest.newBuilder().setKey(key);
    var query = ringhold.api.GetByIndexRequest.newBuilder().setIndex("load").setValue(key);
    var delete = ringhold.api.DeleteRequest.newBuilder().setKey(key);
    return List.of(
        new Step<>("store/Set", DistributedStorageEngineGrpc.getSetMethod(), set.build()),
        new Step<>("store/Get", DistributedStorageEngineGrpc.getGetMethod(), get.build()),
        new Step<>("store/GetByIndex", DistributedStorageEngineGrpc.getGetByIndexMethod(), query.build()),
        new Step<>("store/Delete", DistributedStorageEngineGrpc.getDeleteMethod(), delete.build()));
  }

  private static List<Step<?>> kvSteps(ByteString key) {
    var entry = IndexEntry.newBuilder().setName("load").setValue(key);
    var set = ringhold.v1.SetRequest.newBuilder().setKey(key).setValue(key).addIndexes(entry).setRequestId(newId());
    var get = ringhold.v1.GetRequest.newBuilder().setKey(key);
    var query = ringhold.v1.GetByIndexRequest.newBuilder().setIndex("load").setEquals(key);
    var delete = ringhold.v1.DeleteRequest.newBuilder().setKey(key).setRequestId(newId());
    return List.of(
        new Step<>("kv/Set", KVGrpc.getSetMethod(), set.build()),
        new Step<>("kv/Get", KVGrpc.getGetMethod(), get.build()),
        new Step<>("kv/GetByIndex", KVGrpc.getGetByIndexMethod(), query.build()),
        new Step<>("kv/Delete", KVGrpc.getDeleteMethod(), delete.build()));
  }

  private static void burst(ManagedChannel channel, int count) throws InterruptedException {
    for (var steps : SERVICES) {
      List<Call> calls = new ArrayList<>();
      for (int number = 0; number < count; number++) {
        calls.add(steps.apply(newId()).getFirst().start(channel, 120));
      }
      for (Call call : calls) {
        call.report();
      }
    }
  }

  private static void largeBurst(ManagedChannel channel, int count, int valueBytes) throws InterruptedException {
    byte[] value = new byte[valueBytes];
    new Random().nextBytes(value);
    var set = ringhold.api.SetRequest.newBuilder().setValue(ByteString.copyFrom(value));
    List<Call> calls = new ArrayList<>();
    for (int number = 0; number < count; number++) {
      var step = new Step<>("store/Set", DistributedStorageEngineGrpc.getSetMethod(), set.setKey(newId()).build());
      calls.add(step.start(channel, 60));
    }
    for (Call call : calls) {
      call.report();
    }
  }

  private static void load(ManagedChannel channel, int pauseMs) throws Exception {
    var ended = new CountDownLatch(1);
    var pool = Executors.newCachedThreadPool();
    List<Future<Void>> workers = new ArrayList<>();
    for (int worker = 0; worker < SERVICES.size() * WORKERS_PER_SERVICE; worker++) {
      var steps = SERVICES.get(worker % SERVICES.size());
      Callable<Void> work = () -> {
        while (!ended.await(pauseMs, TimeUnit.MILLISECONDS)) {
          for (Step<?> step : steps.apply(newId())) {
            if (!step.start(channel, 10).report()) {
              break;
            }
          }
        }
        return null;
      };
      workers.add(pool.submit(work));
    }
    System.in.readAllBytes();
    ended.countDown();
    pool.shutdown();
    for (Future<Void> worker : workers) {
      worker.get();
    }
  }

  /** Starts all calls of a thread with one Metadata object. That must not give them one request ID. */
  private static final class ReusedHeaders implements ClientInterceptor {
    private static final ThreadLocal<Metadata> HEADERS = ThreadLocal.withInitial(Metadata::new);

    @Override
    public <Q, R> ClientCall<Q, R> interceptCall(MethodDescriptor<Q, R> method, CallOptions options, Channel next) {
      return new SimpleForwardingClientCall<>(next.newCall(method, options)) {
        @Override
        public void start(Listener<R> listener, Metadata headers) {
          super.start(listener, HEADERS.get());
        }
      };
    }
  }

  private static Message callStore(ManagedChannel channel, String[] words) throws InvalidProtocolBufferException {
    var headers = new Metadata();
    if (words.length > 3) {
      headers.put(Metadata.Key.of("ringhold-request-id", Metadata.ASCII_STRING_MARSHALLER), words[3]);
    }
    var store = DistributedStorageEngineGrpc.newBlockingStub(channel)
        .withInterceptors(words.length > 3 ? MetadataUtils.newAttachHeadersInterceptor(headers) : new ReusedHeaders())
        .withDeadlineAfter(10, TimeUnit.SECONDS);
    byte[] request = HexFormat.of().parseHex(words[2]);
    return switch (words[1]) {
      case "Set" -> store.set(ringhold.api.SetRequest.parseFrom(request));
      case "Get" -> store.get(ringhold.api.GetRequest.parseFrom(request));
      case "Delete" -> store.delete(ringhold.api.DeleteRequest.parseFrom(request));
      case "GetByIndex" -> store.getByIndex(ringhold.api.GetByIndexRequest.parseFrom(request));
      default -> throw new IllegalArgumentException(words[1]);
    };
  }

  private static void obey(ManagedChannel channel, String[] words) {
    try {
      IO.println(words[0] + " 0 " + HexFormat.of().formatHex(callStore(channel, words).toByteArray()));
    } catch (InvalidProtocolBufferException | RuntimeException error) {
      int code = Status.fromThrowable(error).getCode().value();
      IO.println(words[0] + " " + code + " " + error.toString().replaceAll("\\s+", " "));
    }
  }

  private static void remote(ManagedChannel channel) {
    var pool = Executors.newCachedThreadPool();
    var input = new BufferedReader(new InputStreamReader(System.in));
    input.lines().forEach(line -> pool.execute(() -> obey(channel, line.split(" "))));
    pool.shutdown();
  }

  private static ManagedChannel open(String endpoints, String serviceConfig) throws IOException {
    if (serviceConfig.isEmpty()) {
      return Channels.open(endpoints);
    }
    return Grpc.newChannelBuilder(Channels.target(endpoints), InsecureChannelCredentials.create())
        .defaultServiceConfig(new Gson().fromJson(serviceConfig, new TypeToken<Map<String, ?>>() {}))
        .build();
  }

  void main(String[] args) throws Exception {
    ManagedChannel channel = open(args[0], args[1]);
    switch (args[2]) {
      case "burst" -> burst(channel, Integer.parseInt(args[3]));
      case "large-burst" -> largeBurst(channel, Integer.parseInt(args[3]), Integer.parseInt(args[4]));
      case "load" -> load(channel, Integer.parseInt(args[3]));
      case "remote" -> remote(channel);
      default -> throw new IllegalArgumentException(args[2]);
    }
    channel.shutdownNow();
  }
}
