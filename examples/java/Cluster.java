import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
import io.grpc.Channel;
import io.grpc.Grpc;
import io.grpc.Metadata;
import io.grpc.NameResolverRegistry;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.stub.AbstractStub;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Function;

/** Connects to a cluster and retries calls. */
final class Cluster {
  private static final long ATTEMPT_TIMEOUT_S = 5;
  private static final long RETRY_LIMIT_MS = 30_000;

  /** Returns a channel that balances calls over the unsealed nodes. */
  static Channel connect(String addresses, String caFile) throws IOException {
    var serviceConfig = Files.readString(Path.of("service-config.json"));
    var tls = TlsChannelCredentials.newBuilder().trustManager(new File(caFile)).build();
    NameResolverRegistry.getDefaultRegistry().register(new NodeList());
    return Grpc.newChannelBuilder("holdfast:///" + addresses.replace("https://", ""), tls)
        .defaultServiceConfig(new Gson().fromJson(serviceConfig, new TypeToken<Map<String, Object>>() {}))
        .keepAliveTime(20, SECONDS)
        .keepAliveTimeout(5, SECONDS)
        .build();
  }

  /** Retries a unary method. All attempts have the same request ID and token, so a write takes effect once. */
  static <S extends AbstractStub<S>, R> R call(String token, S stub, Function<S, R> method)
      throws InterruptedException {
    var id = UUID.randomUUID().toString().replace("-", "") + "-1";
    long startMs = System.currentTimeMillis();
    long ageMs = 0;
    while (true) {
      var headers = Map.of(
          "x-holdfast-token", token,
          "x-holdfast-request-id", id,
          "x-holdfast-request-age-ms", Long.toString(ageMs));
      try {
        return method.apply(configure(stub, headers, ATTEMPT_TIMEOUT_S));
      } catch (StatusRuntimeException error) {
        if (!isRetryable(error) || System.currentTimeMillis() - startMs > RETRY_LIMIT_MS) {
          throw error;
        }
      }
      backOff();
      ageMs = Math.max(1, System.currentTimeMillis() - startMs);
    }
  }

  static <S extends AbstractStub<S>> S configure(S stub, Map<String, String> headers, long timeoutS) {
    var metadata = new Metadata();
    headers.forEach((name, value) -> metadata.put(Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER), value));
    return stub.withInterceptors(MetadataUtils.newAttachHeadersInterceptor(metadata))
        .withDeadlineAfter(timeoutS, SECONDS);
  }

  static boolean isRetryable(StatusRuntimeException error) {
    return switch (error.getStatus().getCode()) {
      case UNAVAILABLE, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED -> true;
      default -> error.getCause() instanceof IOException; // A closed connection can be reported as UNKNOWN.
    };
  }

  static void backOff() throws InterruptedException {
    Thread.sleep(ThreadLocalRandom.current().nextLong(100, 1000));
  }
}
