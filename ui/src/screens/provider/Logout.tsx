import { useState } from "preact/hooks";
import { endProviderSession } from "../../app/providerSession";
import { Alert, Form } from "../../components";
import { EntryPage } from "../entry/EntryPage";
import { describe, parameters, readHint, readLoginOptions, redirect } from "./protocol";

async function returnToApplication(): Promise<void> {
  const uri = parameters.post_logout_redirect_uri;
  if (!uri) return;
  await readLoginOptions(parameters.client_id ?? readHint().aud, uri);
  redirect(uri);
}

/** The provider's `end_session_endpoint`. It asks first, because any site can link to it. */
export function Logout() {
  const [done, setDone] = useState(false);
  const [problem, setProblem] = useState("");
  const logOut = async () => {
    const hasEnded = await endProviderSession();
    setDone(true);
    if (!hasEnded) return setProblem("Your token could not be revoked, and remains valid until it expires.");
    await returnToApplication().catch((error) => setProblem(`Cannot return to the application: ${describe(error)}`));
  };
  const note = <p>Applications keep their own sessions, so log out of each of them too.</p>;
  return done ? (
    <EntryPage title="You are logged out">
      {note}
      {problem && <Alert tone="warning">{problem}</Alert>}
    </EntryPage>
  ) : (
    <EntryPage title="Log out">
      <Form submitLabel="Log out" onSubmit={logOut}>
        {note}
      </Form>
    </EntryPage>
  );
}
