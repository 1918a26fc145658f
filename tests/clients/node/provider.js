// An OpenID provider (panva's certified one) on loopback: node provider.js PORT CLIENT_ID CLIENT_SECRET REDIRECT_URI.
// Whoever types a name and any password is that person, in the group "ops".
import Provider from "oidc-provider";

const [port, client_id, client_secret, redirect_uri] = process.argv.slice(2);
const emails = { "00u8f3kq1XbT": "ann@example.com" }; // an opaque name, as at most providers
const grant_types = ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"];
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{ client_id, client_secret, redirect_uris: [redirect_uri], application_type: "native", grant_types }],
  features: { deviceFlow: { enabled: true } },
  claims: { openid: ["sub"], groups: ["groups"], email: ["email"] },
  scopes: ["openid", "groups", "email"],
  conformIdTokenClaims: false,
  findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, groups: ["ops"], email: emails[id] }) }),
});
provider.listen(Number(port), "127.0.0.1", () => console.log("ready"));
