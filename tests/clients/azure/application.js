// An application of Azure's JavaScript SDKs. See tests/support/clients/azure_applications.py for its input and output.
import { createInterface } from "node:readline";
import { EnvironmentCredential, ManagedIdentityCredential } from "@azure/identity";
import { CertificateClient } from "@azure/keyvault-certificates";
import { KeyClient } from "@azure/keyvault-keys";
import { SecretClient } from "@azure/keyvault-secrets";

const url = process.env.VAULT_URL;
const credential = new EnvironmentCredential();
const secrets = new SecretClient(url, credential);
const keys = new KeyClient(url, credential);
const certificates = new CertificateClient(url, credential);
const wrapping = keys.getCryptographyClient("wrapping");
const managed = new SecretClient(url, new ManagedIdentityCredential());

for await (const line of createInterface({ input: process.stdin })) {
  const [name, wrapped] = line.split(" ");
  await secrets.setSecret(name, name);
  await keys.createRsaKey(name);
  const secret = await secrets.getSecret("db");
  const unwrapped = await wrapping.unwrapKey("RSA-OAEP-256", Buffer.from(wrapped, "hex"));
  const certificate = await certificates.getCertificate("web");
  console.log(
    secret.value,
    secret.properties.version,
    Buffer.from(unwrapped.result).toString(),
    Buffer.from(certificate.cer).toString("hex"),
    (await managed.getSecret(name)).value,
  );
}
