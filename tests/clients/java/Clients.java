// Calls servers through vault-java-driver and Spring Vault, and prints one line for each call: its name, "ok" or
// "error", and the result. See test_typed_clients.py.
import io.github.jopenlibs.vault.SslConfig;
import io.github.jopenlibs.vault.Vault;
import io.github.jopenlibs.vault.VaultConfig;
import io.github.jopenlibs.vault.api.Auth;
import io.github.jopenlibs.vault.api.pki.RoleOptions;
import io.github.jopenlibs.vault.api.sys.mounts.MountPayload;
import io.github.jopenlibs.vault.api.sys.mounts.MountType;
import io.github.jopenlibs.vault.api.sys.mounts.TimeToLive;
import io.github.jopenlibs.vault.json.JsonObject;
import java.io.File;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.vault.authentication.*;
import org.springframework.vault.client.VaultClient;
import org.springframework.vault.client.VaultEndpoint;
import org.springframework.vault.core.VaultKeyValueOperationsSupport.KeyValueBackend;
import org.springframework.vault.core.VaultTemplate;
import org.springframework.vault.support.*;

public class Clients {
    static final String CA_FILE = System.getenv("VAULT_CACERT");
    static final int TIMEOUT_S = 120;

    interface Action {
        void run() throws Exception;
    }

    static void call(String name, Callable<Object> call) {
        String outcome;
        try {
            outcome = "ok\t" + call.call();
        } catch (Exception error) {
            outcome = "error\t" + error;
        }
        IO.println(name + "\t" + outcome.replace('\n', ' '));
    }

    static void run(String name, Action action) {
        call(name, () -> {
            action.run();
            return "";
        });
    }

    /** The arguments are an address and a root token for each server. An empty line follows each server's calls. */
    static void main(String[] arguments) throws Exception {
        SSLContext.setDefault(tls().getSslContext());
        for (int index = 0; index < arguments.length; index += 2) {
            spring(arguments[index], arguments[index + 1]);
            driver(arguments[index], arguments[index + 1]);
            IO.println();
        }
    }

    static void spring(String address, String root) {
        var endpoint = VaultEndpoint.from(URI.create(address));
        var client = VaultClient.builder().endpoint(endpoint).requestFactory(new JdkClientHttpRequestFactory()).build();
        var vault = new VaultTemplate(client, new SimpleSessionManager(new TokenAuthentication(root)));

        var sys = vault.opsForSys();
        call("spring.health", () -> sys.health().isSealed());
        call("spring.isInitialized", sys::isInitialized);
        call("spring.unsealStatus", () -> sys.getUnsealStatus().isSealed());
        for (var type : List.of("kv", "transit", "pki")) {
            run("spring.mount." + type, () -> sys.mount("typed-" + type, VaultMount.create(type)));
        }
        for (var type : List.of("approle", "userpass")) {
            run("spring.authMount." + type, () -> sys.authMount(type, VaultMount.create(type)));
        }
        call("spring.mounts", () -> new TreeSet<>(sys.getMounts().keySet()));
        call("spring.authMounts", () -> new TreeSet<>(sys.getAuthMounts().keySet()));
        var rule = Policy.Rule.builder().path("typed-kv/*").capabilities(Policy.BuiltinCapabilities.READ).build();
        run("spring.createPolicy", () -> sys.createOrUpdatePolicy("typed", Policy.of(rule)));
        call("spring.policy", () -> sys.getPolicy("typed").getRules().size());
        call("spring.policyNames", () -> new TreeSet<>(sys.getPolicyNames()));

        var plain = vault.opsForKeyValue("typed-kv", KeyValueBackend.KV_1);
        run("spring.kv1.put", () -> plain.put("app", Map.of("key", "value")));
        call("spring.kv1.get", () -> plain.get("app").getData());
        call("spring.kv1.absent", () -> plain.get("absent"));
        call("spring.kv1.list", () -> plain.list(""));
        var versioned = vault.opsForVersionedKeyValue("secret");
        call("spring.kv2.put", () -> versioned.put("typed", Map.of("key", "value")).getVersion());
        call("spring.kv2.patch", () -> vault.opsForKeyValue("secret", KeyValueBackend.KV_2).patch("typed", Map.of("key", "new")));
        call("spring.kv2.get", () -> versioned.get("typed").getData());
        run("spring.kv2.delete", () -> versioned.delete("typed", Versioned.Version.from(1)));
        call("spring.kv2.getDeleted", () -> versioned.get("typed", Versioned.Version.from(1)).getMetadata().isDeleted());
        call("spring.kv2.metadata", () -> versioned.opsForKeyValueMetadata().get("typed").getCurrentVersion());
        run("spring.kv2.deleteMetadata", () -> versioned.opsForKeyValueMetadata().delete("typed"));

        var transit = vault.opsForTransit("typed-transit");
        run("spring.transit.create", () -> transit.createKey("data"));
        run("spring.transit.rotate", () -> transit.rotate("data"));
        call("spring.transit.key", () -> transit.getKey("data").getLatestVersion());
        call("spring.transit.decrypt", () -> transit.decrypt("data", transit.rewrap("data", transit.encrypt("data", "text"))));
        call("spring.transit.batch", () -> transit.encrypt("data", List.of(Plaintext.of("a"), Plaintext.of("b"))).size());
        run("spring.transit.createSigning", () -> transit.createKey("sign", VaultTransitKeyCreationRequest.ofKeyType("ed25519")));
        var text = Plaintext.of("text");
        call("spring.transit.verify", () -> transit.verify("sign", text, transit.sign("sign", text)));

        run("spring.pki.root", () -> vault.write("typed-pki/root/generate/internal", Map.of("common_name", "Root", "key_type", "ec", "ttl", "48h")));
        run("spring.pki.role", () -> vault.write("typed-pki/roles/any", Map.of("allow_any_name", true, "key_type", "ec", "ttl", "1h")));
        var pki = vault.opsForPki("typed-pki");
        call("spring.pki.issue", () -> {
            var bundle = pki.issueCertificate("any", VaultCertificateRequest.create("a.example.test")).getRequiredData();
            pki.revoke(bundle.getSerialNumber());
            return bundle.createKeyStore("key").size();
        });
        call("spring.pki.issuer", () -> pki.getIssuerCertificate("default").getRequiredData().getX509Certificate().getSubjectX500Principal());

        var tokens = vault.opsForToken();
        var request = VaultTokenRequest.builder().withPolicy("typed").ttl(Duration.ofHours(1)).renewable().build();
        call("spring.token.renew", () -> tokens.renew(tokens.create(request).getToken()).getAuth().get("policies"));
        call("spring.token.lookupSelf", () -> ((LoginToken) new LoginTokenAdapter(new TokenAuthentication(tokens.create(request).getToken()), client).login()).isRenewable());
        run("spring.token.revoke", () -> tokens.revoke(tokens.createOrphan(request).getToken()));
        var wrapping = vault.opsForWrapping();
        call("spring.wrapping", () -> {
            var wrapped = wrapping.rewrap(wrapping.wrap(Map.of("key", "value"), Duration.ofHours(1)).getToken());
            return wrapping.lookup(wrapped.getToken()).getTtl() + " " + wrapping.read(wrapped.getToken()).getData();
        });

        run("spring.approle.role", () -> vault.write("auth/approle/role/web", Map.of("token_policies", "typed", "role_id", "web")));
        var pull = AppRoleAuthenticationOptions.builder().appRole("web")
                .roleId(AppRoleAuthenticationOptions.RoleId.pull(VaultToken.of(root)))
                .secretId(AppRoleAuthenticationOptions.SecretId.pull(VaultToken.of(root)));
        call("spring.approle.login", () -> ((LoginToken) new AppRoleAuthentication(pull.build(), client).login()).getType());
        run("spring.userpass.user", () -> vault.write("auth/userpass/users/ada", Map.of("password", "long-password", "token_policies", "typed")));
        var user = UsernamePasswordAuthenticationOptions.builder().username("ada").password("long-password").build();
        call("spring.userpass.login", () -> ((LoginToken) new UsernamePasswordAuthentication(user, client).login()).isRenewable());
        for (var endpoints : UnwrappingEndpoints.values()) {
            call("spring.cubbyhole." + endpoints, () -> {
                var creation = client.post().path("auth/token/create").token(VaultToken.of(root)).body(Map.of("policies", List.of("typed")));
                var wrapped = creation.retrieve().wrap(Duration.ofHours(1)).getToken();
                var options = CubbyholeAuthenticationOptions.builder().initialToken(wrapped).unwrappingEndpoints(endpoints).wrapped();
                return ((LoginToken) new CubbyholeAuthentication(options.build(), client).login()).isRenewable();
            });
        }
    }

    static SslConfig tls() throws Exception {
        return new SslConfig().pemFile(new File(CA_FILE)).build();
    }

    static Vault connect(String address, String token, int kvVersion) throws Exception {
        return Vault.create(new VaultConfig().address(address).token(token).sslConfig(tls()).readTimeout(TIMEOUT_S).build(), kvVersion);
    }

    /** Uses the mounts, the policy and the users of `spring`. */
    static void driver(String address, String root) throws Exception {
        Vault vault = connect(address, root, 2), plain = connect(address, root, 1);
        call("driver.health", () -> vault.debug().health().getSealed());
        call("driver.sealStatus", () -> vault.sys().seal().sealStatus().getSealed());
        var mounts = vault.sys().mounts();
        run("driver.mounts.enable", () -> mounts.enable("typed-totp", MountType.TOTP, new MountPayload().maxLeaseTtl(TimeToLive.of(24, TimeUnit.HOURS))));
        run("driver.mounts.tune", () -> mounts.tune("typed-totp", new MountPayload().defaultLeaseTtl(TimeToLive.of(1, TimeUnit.HOURS))));
        call("driver.mounts.read", () -> mounts.read("typed-totp").getMount().getConfig().getDefaultLeaseTtl());
        call("driver.mounts.list", () -> new TreeSet<>(mounts.list().getMounts().keySet()));

        call("driver.kv1.read", () -> plain.logical().read("typed-kv/app").getData());
        call("driver.kv1.list", () -> plain.logical().list("typed-kv").getListData());
        run("driver.kv2.write", () -> vault.logical().write("secret/typed", Map.of("key", "value")));
        call("driver.kv2.read", () -> vault.logical().read("secret/typed").getData());
        call("driver.kv2.version", () -> vault.logical().read("secret/typed").getDataMetadata().getVersion());
        run("driver.kv2.undelete", () -> vault.logical().unDelete("secret/typed", new int[] {1}));
        run("driver.kv2.delete", () -> vault.logical().delete("secret/typed"));

        var pki = vault.pki("typed-pki");
        run("driver.pki.role", () -> pki.createOrUpdateRole("web", new RoleOptions().allowAnyName(true).keyType("ec").keyBits(256L).ttl("1h")));
        call("driver.pki.readRole", () -> pki.getRole("web").getRoleOptions().getAllowAnyName());
        call("driver.pki.issue", () -> pki.issue("web", "a.example.test", null, null, null, null).getCredential().getPrivateKeyType());

        var request = new Auth.TokenRequest().polices(List.of("typed")).ttl("1h");
        Callable<Vault> holder = () -> connect(address, vault.auth().createToken(request).getAuthClientToken(), 1);
        call("driver.token.lookupSelf", () -> holder.call().auth().lookupSelf().getPolicies());
        call("driver.token.lookupRoot", () -> vault.auth().lookupSelf().getPolicies());
        call("driver.token.renewSelf", () -> holder.call().auth().renewSelf().getAuthPolicies());
        run("driver.token.revokeSelf", () -> holder.call().auth().revokeSelf());
        var leases = vault.sys().leases(); // the driver accepts only status 204, even if nothing was revoked
        run("driver.leases.revoke", () -> leases.revoke("typed-pki/issue/web/unknown"));
        run("driver.leases.revokePrefix", () -> leases.revokePrefix("typed-none"));
        run("driver.leases.revokeForce", () -> leases.revokeForce("typed-none"));
        call("driver.userpass.login", () -> vault.auth().loginByUserPass("ada", "long-password").getAuthPolicies());
        call("driver.approle.login", () -> {
            var secretId = plain.logical().write("auth/approle/role/web/secret-id", Map.of()).getData().get("secret_id");
            return vault.auth().loginByAppRole("web", secretId).getAuthPolicies();
        });

        Callable<char[]> wrap = () -> vault.sys().wrapping().wrap(new JsonObject().add("key", "value"), 3600).getToken();
        call("driver.wrapping.lookupOwn", () -> connect(address, new String(wrap.call()), 1).sys().wrapping().lookupWrap().getData().get("creation_ttl"));
        call("driver.wrapping.lookup", () -> vault.sys().wrapping().lookupWrap(wrap.call(), false).getData().get("creation_path"));
        call("driver.wrapping.unwrap", () -> vault.sys().wrapping().unwrap(wrap.call(), false).getData());
    }
}
