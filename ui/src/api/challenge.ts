/** A request that waits for the user, because a policy requires an MFA code or other people's approval. */
import { Store } from "../lib/store";

type Demand =
  { kind: "mfa"; method: string } | { kind: "reason" } | { kind: "approval"; accessor: string; namespace?: string };

export type Challenge = Demand & {
  path: string;
  /** Continue the request, with the code or the reason. A rejection leaves the challenge open. */
  respond: (code: string) => Promise<void>;
  cancel: () => void;
};

export const challenge = new Store<Challenge | null>(null);

/** Show a challenge until `attempt` succeeds. Rejects with `refusal` if the user cancels. */
export function askUser<T>(
  demand: Demand,
  path: string,
  attempt: (code: string) => Promise<T>,
  refusal: Error,
): Promise<T> {
  if (challenge.value) return Promise.reject(refusal);
  return new Promise((resolve, reject) => {
    const close = () => challenge.value === shown && challenge.set(null);
    const shown: Challenge = {
      ...demand,
      path,
      async respond(code) {
        const result = await attempt(code);
        close();
        resolve(result);
      },
      cancel() {
        close();
        reject(refusal);
      },
    };
    challenge.set(shown);
  });
}
