import { useLayoutEffect, useState } from "preact/hooks";
import { revokeIssuedToken } from "../../app/providerSession";
import { IDLE_MINUTES } from "../../app/session";
import { Alert, Button, Form, Loading } from "../../components";
import { EntryPage } from "../entry/EntryPage";
import { Login } from "../entry/Login";
import {
  acceptLogin,
  application,
  begin,
  continueSession,
  decline,
  finishLogin,
  keepsSession,
  type Step,
  WAITING,
} from "./authorization";
import { describe, parameters } from "./protocol";

/** The provider's `authorization_endpoint`. */
export function Authorize() {
  const [step, setStep] = useState(WAITING);
  const advance = (next: Promise<Step>) => {
    setStep(WAITING);
    next.then(setStep, (error) => setStep({ kind: "failed", problem: describe(error) }));
  };
  useLayoutEffect(() => advance(begin()), []);

  if (step.kind === "login") {
    return (
      <Login application={application} onLogin={(session) => advance(acceptLogin(session))}>
        {step.problem && <Alert tone="danger">{step.problem}</Alert>}
        {keepsSession() && (
          <Alert>
            Other applications can use this login until you <a href="logout">log out</a>, or it is unused for{" "}
            {IDLE_MINUTES} minutes.
          </Alert>
        )}
      </Login>
    );
  }
  if (step.kind === "confirm") {
    const { session, isNew } = step;
    const abandon = async (next: () => Step) => {
      if (isNew) await revokeIssuedToken(session);
      return next();
    };
    return (
      <EntryPage title={`Continue as ${session.displayName}?`}>
        <Form
          submitLabel="Continue"
          onSubmit={() => advance(isNew ? finishLogin(session) : continueSession(session))}
          onCancel={() => advance(abandon(decline))}
        >
          <p>
            You will share your identity with {application.name}, with these scopes: {parameters.scope}
          </p>
          <Button onClick={() => advance(abandon(() => ({ kind: "login" })))}>Use another account</Button>
        </Form>
      </EntryPage>
    );
  }
  if (step.kind === "failed") {
    return (
      <EntryPage title="Cannot log in">
        <Alert tone="danger">{step.problem}</Alert>
      </EntryPage>
    );
  }
  return (
    <EntryPage title="Connecting">
      <Loading />
    </EntryPage>
  );
}
