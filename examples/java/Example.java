import com.google.gson.Gson;
import com.google.gson.annotations.SerializedName;
import com.google.protobuf.ByteString;
import holdfast.v1.ExecuteRequest;
import holdfast.v1.GetRequest;
import holdfast.v1.KvServiceGrpc;
import holdfast.v1.LogicalServiceGrpc;
import holdfast.v1.Operation;
import holdfast.v1.PutRequest;
import holdfast.v1.WatchRequest;
import io.grpc.Channel;
import io.grpc.StatusRuntimeException;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;

/** Writes each line of standard input to a secret, reads it back, and watches the secret. */
public final class Example {
  /** Limits how long a watch can stay on a node that has lost contact with the cluster. */
  private static final long WATCH_TIMEOUT_S = 30;

  private static final Gson GSON = new Gson();

  private record Auth(@SerializedName("client_token") String token, @SerializedName("lease_duration") long ttlS) {}

  private final KvServiceGrpc.KvServiceBlockingStub kv;
  private final LogicalServiceGrpc.LogicalServiceBlockingStub logical;
  private final String path;
  private volatile Auth auth;

  private Example(Channel channel, String path) {
    this.kv = KvServiceGrpc.newBlockingStub(channel);
    this.logical = LogicalServiceGrpc.newBlockingStub(channel);
    this.path = path;
  }

  static void main(String[] args) throws Exception {
    if (args.length != 1) {
      throw new IllegalArgumentException("usage: Example PATH");
    }
    var example = new Example(Cluster.connect(requireEnv("HOLDFAST_ADDR"), requireEnv("HOLDFAST_CACERT")), args[0]);
    example.logIn();
    runInBackground(example::renewToken);
    runInBackground(example::watch);
    for (var line = IO.readln(); line != null; line = IO.readln()) {
      IO.println("wrote version " + example.write(line));
      IO.println("read version " + example.read());
    }
  }

  private Auth requestAuth(String token, String authPath, Map<String, String> parameters) throws InterruptedException {
    var request = ExecuteRequest.newBuilder()
        .setOperation(Operation.OPERATION_WRITE)
        .setPath(authPath)
        .setData(ByteString.copyFromUtf8(GSON.toJson(parameters)))
        .build();
    var response = Cluster.call(token, logical, stub -> stub.execute(request));
    return GSON.fromJson(response.getAuth().toStringUtf8(), Auth.class);
  }

  private void logIn() throws InterruptedException {
    var credentials = Map.of("role_id", requireEnv("ROLE_ID"), "secret_id", requireEnv("SECRET_ID"));
    auth = requestAuth("", "auth/approle/login", credentials);
    IO.println("logged in");
  }

  private Void renewToken() throws InterruptedException {
    while (true) {
      Thread.sleep(auth.ttlS() * 1000 / 2);
      var renewed = requestAuth(auth.token(), "auth/token/renew-self", Map.of());
      IO.println("renewed the token");
      if (renewed.ttlS() < auth.ttlS()) { // The token is approaching its maximum TTL.
        logIn();
      }
    }
  }

  private long write(String value) throws InterruptedException {
    var data = ByteString.copyFromUtf8(GSON.toJson(Map.of("value", value)));
    var request = PutRequest.newBuilder().setPath(path).setData(data).build();
    return Cluster.call(auth.token(), kv, stub -> stub.put(request)).getMetadata().getVersion();
  }

  private long read() throws InterruptedException {
    var request = GetRequest.newBuilder().setPath(path).build();
    var response = Cluster.call(auth.token(), kv, stub -> stub.get(request));
    return response.getMetadata().getVersion(); // response.getData() is the secret, as JSON.
  }

  private Void watch() throws InterruptedException {
    long revision = 0;
    while (true) {
      var token = auth.token();
      var request = WatchRequest.newBuilder().addPaths(path).setSinceRevision(revision).build();
      try {
        var events = Cluster.configure(kv, Map.of("x-holdfast-token", token), WATCH_TIMEOUT_S).watch(request);
        while (events.hasNext()) {
          var event = events.next();
          if (event.hasStanding() && revision == 0) {
            IO.println("watch started at version " + read());
          } else if (event.hasChange() || event.hasResynchronize()) {
            IO.println("watch reloaded version " + read());
          }
          revision = event.getRevision();
        }
      } catch (StatusRuntimeException error) {
        if (!Cluster.isRetryable(error) && token.equals(auth.token())) {
          throw error;
        }
      }
      Cluster.backOff();
    }
  }

  private static void runInBackground(Callable<Void> task) {
    Thread.startVirtualThread(() -> {
      try {
        task.call();
      } catch (Exception error) {
        error.printStackTrace();
        System.exit(1);
      }
    });
  }

  private static String requireEnv(String name) {
    return Objects.requireNonNull(System.getenv(name), "set the environment variable " + name);
  }
}
