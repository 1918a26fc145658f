import { useState } from "preact/hooks";
import { endProviderSession } from "../../app/providerSession";
import { Alert, Form } from "../../components";
import { EntryPage } from "../entry/EntryPage";
import { describe, parameters, readLoginOptions, redirect } from "./protocol";

/** The ID token is not verified, because it only selects the client whose redirect URIs apply. */
function findClientId(): string | undefined {
  const claims = parameters.id_token_hint?.split(".")[1];
  return parameters.client_id ?? (claims && JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/"))).aud);
}

async function returnToApplication(): Promise<void> {
  const uri = parameters.post_logout_redirect_uri;
  if (!uri) return;
  await readLoginOptions(findClientId(), uri);
  redirect(uri);
}

/** The provider's `end_session_endpoint`. It asks first, because any site can link to it. */
export function Logout() {
  const [done, setDone] = useState(false);
  const [problem, setProblem] = useState("");
  const logOut = async () => {
    await endProviderSession();
    setDone(true);
    await returnToApplication().catch((error) => setProblem(describe(error)));
  };
  const note = <p>Applications keep their own sessions, so log out of each of them too.</p>;
  return done ? (
    <EntryPage title="You are logged out">
      {note}
      {problem && <Alert tone="warning">Cannot return to the application: {problem}</Alert>}
    </EntryPage>
  ) : (
    <EntryPage title="Log out">
      <Form submitLabel="Log out" onSubmit={logOut}>
        {note}
      </Form>
    </EntryPage>
  );
}
