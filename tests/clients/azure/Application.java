import com.azure.identity.EnvironmentCredentialBuilder;
import com.azure.identity.ManagedIdentityCredentialBuilder;
import com.azure.security.keyvault.certificates.CertificateClientBuilder;
import com.azure.security.keyvault.keys.KeyClientBuilder;
import com.azure.security.keyvault.keys.cryptography.models.KeyWrapAlgorithm;
import com.azure.security.keyvault.keys.models.CreateRsaKeyOptions;
import com.azure.security.keyvault.secrets.SecretClientBuilder;
import java.util.HexFormat;
import java.util.Scanner;

/** An application of Azure's Java SDKs. See tests/support/clients/azure_applications.py for its input and output. */
public class Application {
    static void main(String[] arguments) {
        var output = System.out;
        System.setOut(System.err); // the SDKs log to standard output
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });

        var url = System.getenv("VAULT_URL");
        var credential = new EnvironmentCredentialBuilder().build();
        var secrets = new SecretClientBuilder().vaultUrl(url).credential(credential).buildClient();
        var keys = new KeyClientBuilder().vaultUrl(url).credential(credential).buildClient();
        var certificates = new CertificateClientBuilder().vaultUrl(url).credential(credential).buildClient();
        var wrapping = keys.getCryptographyClient("wrapping");
        var identity = new ManagedIdentityCredentialBuilder().build();
        var managed = new SecretClientBuilder().vaultUrl(url).credential(identity).buildClient();

        var input = new Scanner(System.in);
        while (input.hasNext()) {
            var name = input.next();
            var wrapped = HexFormat.of().parseHex(input.next());
            secrets.setSecret(name, name);
            keys.createRsaKey(new CreateRsaKeyOptions(name));
            var secret = secrets.getSecret("db");
            output.println(String.join(
                " ",
                secret.getValue(),
                secret.getProperties().getVersion(),
                new String(wrapping.unwrapKey(KeyWrapAlgorithm.RSA_OAEP_256, wrapped).getKey()),
                HexFormat.of().formatHex(certificates.getCertificate("web").getCer()),
                managed.getSecret(name).getValue()));
        }
    }
}
