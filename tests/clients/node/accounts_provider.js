// An OpenID provider (panva's certified one) with editable accounts: node accounts_provider.js PORT SECRET REDIRECT_URI.
// PUT /accounts/ID stores {id_token: CLAIMS, userinfo: CLAIMS}. The account in login_hint is logged in without a form.
// The clients are "basic" and "post", and the second must send its secret in the request body.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import Provider from "oidc-provider";

const [port, client_secret, redirect_uri] = process.argv.slice(2);
const accounts = new Map();
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: ["basic", "post"].map((client_id) => ({
    client_id,
    client_secret,
    redirect_uris: [redirect_uri],
    token_endpoint_auth_method: `client_secret_${client_id}`,
  })),
  features: { devInteractions: { enabled: false } },
  claims: { openid: ["sub", "name", "email", "team", "level", "verified", "org"], groups: ["groups"] },
  conformIdTokenClaims: false,
  pkce: { required: () => false },
  findAccount: (_, sub) => ({ accountId: sub, claims: (use) => ({ sub, ...accounts.get(sub)[use] }) }),
});
const serveProvider = provider.callback();

async function logIn(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const accountId = params.login_hint;
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

// Idle connections stay open, so that no request races with their end.
createServer({ keepAliveTimeout: 0 }, async (request, response) => {
  const [, route, id] = request.url.split("/");
  if (route === "accounts") {
    accounts.set(id, await json(request));
    response.end();
  } else if (route === "interaction") {
    await logIn(request, response);
  } else if (request.headers.authorization === `Basic ${btoa(`post:${client_secret}`)}`) {
    // The library accepts both methods from every client.
    response.writeHead(401, { "Content-Type": "application/json" }).end('{"error": "invalid_client"}');
  } else {
    serveProvider(request, response);
  }
}).listen(Number(port), "127.0.0.1", () => console.log("ready"));
