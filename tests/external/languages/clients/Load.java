package example;

import static io.grpc.stub.ClientCalls.futureUnaryCall;

import com.google.common.util.concurrent.ListenableFuture;
import com.google.protobuf.ByteString;
import io.grpc.CallOptions;
import io.grpc.ManagedChannel;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.ArrayList;
import java.util.List;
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
public final class Load {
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
      System.out.println(name + " " + began + " " + status.getCode().value() + " " + message);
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
        calls.add(steps.apply(newId()).get(0).start(channel, 120));
      }
      for (Call call : calls) {
        call.report();
      }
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

  public static void main(String[] args) throws Exception {
    ManagedChannel channel = Channels.open(args[0], args[1]);
    if (args[2].equals("burst")) {
      burst(channel, Integer.parseInt(args[3]));
    } else {
      load(channel, Integer.parseInt(args[3]));
    }
    channel.shutdownNow();
  }
}
