import java.sql.DriverManager;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.vault.core.VaultOperations;

/** Uses the properties that application.yaml imports. */
@EnableAutoConfiguration
public class Shop {
  static void main(String[] arguments) throws Exception {
    try (var context = SpringApplication.run(Shop.class, arguments)) {
      var properties = context.getEnvironment();
      var transit = context.getBean(VaultOperations.class).opsForTransit();
      var ciphertext = transit.encrypt("shop", properties.getRequiredProperty("shop.password"));
      IO.println("decrypted " + transit.decrypt("shop", ciphertext));

      try (var connection = DriverManager.getConnection(
          properties.getRequiredProperty("spring.datasource.url"),
          properties.getRequiredProperty("spring.datasource.username"),
          properties.getRequiredProperty("spring.datasource.password"))) {
        IO.println("connected as " + connection.getMetaData().getUserName());
      }
    }
  }
}
