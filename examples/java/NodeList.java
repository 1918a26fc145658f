import io.grpc.Attributes;
import io.grpc.EquivalentAddressGroup;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.StatusOr;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.Arrays;

/** Resolves holdfast:///HOST:PORT,HOST:PORT. If one DNS name lists all nodes, use dns:///NAME:PORT instead. */
final class NodeList extends NameResolverProvider {
  @Override
  public NameResolver newNameResolver(URI target, NameResolver.Args args) {
    var addresses = target.getPath().substring(1).split(",");
    return new NameResolver() {
      private Listener2 listener;

      @Override
      public void start(Listener2 listener) {
        this.listener = listener;
        refresh();
      }

      @Override
      public void refresh() {
        args.getOffloadExecutor().execute(() -> {
          var nodes = Arrays.stream(addresses).map(NodeList::resolve).toList();
          listener.onResult(ResolutionResult.newBuilder().setAddressesOrError(StatusOr.fromValue(nodes)).build());
        });
      }

      @Override
      public String getServiceAuthority() {
        return "cluster";
      }

      @Override
      public void shutdown() {}
    };
  }

  private static EquivalentAddressGroup resolve(String address) {
    var uri = URI.create("//" + address);
    // Each node's certificate is verified against that node's name.
    var attributes = Attributes.newBuilder().set(EquivalentAddressGroup.ATTR_AUTHORITY_OVERRIDE, address).build();
    return new EquivalentAddressGroup(new InetSocketAddress(uri.getHost(), uri.getPort()), attributes);
  }

  @Override
  public String getDefaultScheme() {
    return "holdfast";
  }

  @Override
  protected boolean isAvailable() {
    return true;
  }

  @Override
  protected int priority() {
    return 0;
  }
}
