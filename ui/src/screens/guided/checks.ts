/** Parts of the final checks. Their requests name the token and the namespace, because both may change before cleanup. */
import { api, hasStatus, request } from "../../api/client";
import { currentNamespace } from "../../app/router";
import { session } from "../../app/session";
import type { LoginResponse } from "../entry/Mfa";
import type { Need } from "./plan";

export interface Caller {
  token: string;
  namespace: string;
}

/** Call before a check's first request. */
export const currentOperator = (): Caller => ({ token: session.value?.token ?? "", namespace: currentNamespace() });

/** An orphan has no entity, so the operator's identity policies cannot make a check pass. */
export const TEST_TOKEN: Need = ["auth/token/create-orphan", "update", "sudo"];

export const revokeToken = (caller: Caller) => api.write("auth/token/revoke-self", {}, caller);

/** Run a check with a short-lived token that has one policy besides the default policy. */
export async function* withPolicy(policy: string, check: (caller: Caller, operator: Caller) => AsyncGenerator<string>) {
  const operator = currentOperator();
  const { namespace } = operator;
  const body = { policies: [policy], ttl: "5m", display_name: "guided-check" };
  const { auth } = await request<LoginResponse>("POST", TEST_TOKEN[0], { body, namespace });
  const caller = { token: auth.client_token, namespace };
  try {
    yield* check(caller, operator);
  } finally {
    await revokeToken(caller);
  }
}

/** Throw `message` if a request succeeds instead of failing with `status`. */
export async function expectRejection(sent: Promise<unknown>, status: number, message: string): Promise<void> {
  try {
    await sent;
  } catch (error) {
    if (hasStatus(error, status)) return;
    throw error;
  }
  throw new Error(message);
}

/** Return a name for a test object that no existing object has. */
export const temporaryName = (): string => `guided-check-${crypto.getRandomValues(new Uint32Array(2)).join("")}`;
