import io.quarkus.vault.client.VaultClient;
import io.quarkus.vault.client.http.jdk.JDKVaultHttpClient;
import java.lang.reflect.Method;
import java.net.http.HttpClient;
import java.util.List;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;

/** Calls each read method that takes at most a name, at each address, and prints the outcomes. */
public class Reads {
  static final String READS = "(read|list|lookup|status|backendStatus|info|generateCode|generate.*Credentials).*";

  static void main(String[] addresses) throws Exception {
    for (var address : addresses) {
      var executor = new JDKVaultHttpClient(HttpClient.newHttpClient());
      var client = VaultClient.builder().baseUrl(address).executor(executor).userPass("app", "password").build();
      for (Object group : List.of(client.sys(), client.auth(), client.secrets())) {
        for (var getter : group.getClass().getDeclaredMethods()) {
          if (getter.getParameterCount() == 0 && !getter.getName().equals("getExecutor")) {
            var api = getter.getName().equals("kv1") ? client.secrets().kv1("app") : getter.invoke(group);
            for (var method : api.getClass().getMethods()) {
              call(address + "\t" + getter.getName(), api, method);
            }
          }
        }
      }
      var secret = client.secrets().kv2().readSecret("app").toCompletableFuture().get();
      IO.println(address + "\tpassword\t" + secret.getData().get("password"));
    }
  }

  static void call(String prefix, Object api, Method method) throws Exception {
    var types = List.of(method.getParameterTypes());
    if (!method.getName().matches(READS) || !(types.isEmpty() || types.equals(List.of(String.class)))) {
      return;
    }
    var name = method.getName().contains("Static") ? "static" : "app";
    var outcome = "ok";
    try {
      var stage = (CompletionStage<?>) (types.isEmpty() ? method.invoke(api) : method.invoke(api, name));
      stage.toCompletableFuture().get();
    } catch (ExecutionException error) {
      outcome = (error.getCause() + " " + error.getCause().getCause()).replaceAll("\\s+", " ");
    }
    IO.println(prefix + "." + method.getName() + "/" + types.size() + "\t" + outcome);
  }
}
