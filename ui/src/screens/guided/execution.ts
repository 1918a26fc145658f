/** Compares a plan with the cluster, and applies the steps that are missing. Progress is stored nowhere else. */
import { api, isDenied, type Options, request } from "../../api/client";
import type { Capability } from "../../api/query";
import { ifAbsent, ifUnchanged } from "../../api/shown";
import { displayJson, isJsonObject, type Json } from "../../lib/json";
import {
  CREATE_OR_UPDATE,
  entriesOf,
  type Need,
  Output,
  type Outputs,
  type Plan,
  Secret,
  type Step,
  substitute,
  type Value,
} from "./plan";
import { readProbe } from "./steps";

export interface Status {
  state: "missing" | "exists" | "conflict" | "unreadable" | "created";
  /** The differences of a conflict, or the warnings of the write. */
  messages: string[];
}

export interface Review {
  plan: Plan;
  statuses: Map<Step, Status>;
  /** The outputs of the steps whose objects exist. */
  outputs: Outputs;
  /** Why the plan cannot be applied with any token. */
  problems: string[];
  /** What the token lacks for the steps and for the final check. */
  missing: Need[];
  /** Whether a step would certainly be denied. */
  denied: boolean;
}

const CONFLICT =
  "An object exists with other settings, and is never overwritten. Choose another name, or edit the object.";

const probeOf = (step: Step) => step.probe ?? readProbe(step.path);

function matches(wanted: Value, found: Json | undefined, outputs: Outputs): boolean {
  if (wanted instanceof Secret) return true; // the API does not return it
  if (wanted instanceof Output) return outputs.has(wanted.step) && outputs.get(wanted.step) === found;
  if (typeof wanted === "string") return typeof found === "string" && wanted.trim() === found.trim();
  if (typeof wanted !== "object") return wanted === found;
  if (!Array.isArray(wanted)) {
    return isJsonObject(found) && entriesOf(wanted).every(([name, item]) => matches(item, found[name], outputs));
  }
  const items = Array.isArray(found) ? found : [];
  return items.length === wanted.length && wanted.every((one) => items.some((item) => matches(one, item, outputs)));
}

/** Return the status of a step. If its object exists, add its output to `outputs`. */
async function inspect(step: Step, outputs: Outputs): Promise<Status> {
  const found = await probeOf(step).find(outputs);
  if (!found) return { state: "missing", messages: [] };
  const messages = entriesOf(step.expected ?? step.body)
    .filter(([name, wanted]) => !matches(wanted, found[name], outputs))
    .map(([name]) => `Existing ${name}: ${[found[name] ?? []].flat().map(displayJson).join("\n") || "none"}`);
  if (messages.length) return { state: "conflict", messages };
  if (step.output) outputs.set(step, String(found[step.output]));
  return { state: "exists", messages };
}

function ifDenied<T>(fallback: T) {
  return (error: unknown): T => {
    if (isDenied(error)) return fallback;
    throw error;
  };
}

/** Return a function that tells whether the token has a capability. If that is unknown, the server decides later. */
async function readCapabilities(needs: Need[]): Promise<(path: string, capability: Capability) => boolean> {
  const paths = [...new Set(needs.map(([path]) => path))];
  const granted = await api
    .write<Record<string, string[]>>("sys/capabilities-self", { paths })
    .catch(ifDenied(undefined));
  return (path, capability) => granted?.[path]?.some((held) => held === "root" || held === capability) ?? true;
}

/** Return one need for each path. A new rule replaces a broader one, so it must have all of the path's capabilities. */
function mergeNeeds(needs: Need[]): Need[] {
  const merged = new Map<string, Capability[]>();
  for (const [path, ...more] of needs) merged.set(path, [...(merged.get(path) ?? []), ...more]);
  return [...merged].map(([path, capabilities]) => [path, ...new Set(capabilities)]);
}

async function reviewAccess(toApply: Need[], toCheck: Need[]): Promise<Pick<Review, "missing" | "denied">> {
  const needs = mergeNeeds([...toApply, ...toCheck]);
  const has = await readCapabilities(needs);
  const isCertainlyDenied = ([path, ...wanted]: Need) => {
    const writes = wanted.filter((one) => CREATE_OR_UPDATE.includes(one));
    return wanted.some((one) => !(writes.includes(one) ? writes : [one]).some((choice) => has(path, choice)));
  };
  return {
    missing: needs.filter(([path, ...wanted]) => !wanted.every((one) => has(path, one))),
    denied: toApply.some(isCertainlyDenied),
  };
}

export async function reviewPlan(plan: Plan): Promise<Review> {
  const statuses = new Map<Step, Status>();
  const outputs: Outputs = new Map();
  const problems = new Set<string>();
  const needs: Need[] = [];
  for (const { path, message } of plan.prerequisites ?? []) {
    needs.push([path, "read"]);
    if (!(await readProbe(path).find().catch(ifDenied(true)))) problems.add(message);
  }
  for (const step of plan.steps) {
    // After a conflict, a later path may belong to another type of engine, where a read could have an effect.
    const unreadable: Status = { state: "unreadable", messages: [] };
    const status = problems.has(CONFLICT) ? unreadable : await inspect(step, outputs).catch(ifDenied(unreadable));
    statuses.set(step, status);
    needs.push(...probeOf(step).needs);
    if (status.state === "conflict") problems.add(CONFLICT);
    if (status.state !== "exists") {
      needs.push([step.path, ...(step.capabilities ?? ["update" as const])], ...(step.gate?.needs ?? []));
    }
  }
  return { plan, statuses, outputs, problems: [...problems], ...(await reviewAccess(needs, plan.check.needs)) };
}

export const pendingSteps = ({ plan, statuses }: Review): Step[] =>
  plan.steps.filter((step) => statuses.get(step)?.state !== "exists");

/** Send a step's request. If one read tells that it is still missing, the server repeats that read with the write. */
function send({ path, probe }: Step, body: Value) {
  const write = (options?: Options) => request("POST", path, { ...options, body });
  if (!probe) return ifAbsent(path, write);
  return probe.observed ? ifUnchanged(probe.observed, write) : write();
}

/**
 * Apply the missing steps in order. Each is inspected again just before its write, because the preview may be old.
 * Returns the step at whose gate it stopped, if any. `passed` is the step whose gate the user has completed.
 */
export async function applyPlan(
  plan: Plan,
  report: (step: Step, status: Status) => void,
  passed?: Step,
): Promise<Step | undefined> {
  const outputs: Outputs = new Map();
  for (const step of plan.steps) {
    const status = await inspect(step, outputs);
    report(step, status);
    if (status.state === "conflict") throw new Error(CONFLICT);
    if (status.state === "exists") continue;
    if (step.gate && step !== passed) return step;
    const body = substitute(step.body, (one) => (one instanceof Secret ? one.value : String(outputs.get(one.step))));
    const { data, warnings } = await send(step, body).catch((error: Error) => {
      throw new Error(`The step “${step.title}” failed: ${error.message}\nApplying again skips the finished steps.`);
    });
    if (step.output) outputs.set(step, String(data[step.output]));
    report(step, { state: "created", messages: warnings ?? [] });
  }
  return undefined;
}

/** Throw unless every object of the plan exists with the planned settings. */
export async function verifyPlan(plan: Plan): Promise<void> {
  const outputs: Outputs = new Map();
  for (const step of plan.steps) {
    const { state, messages } = await inspect(step, outputs);
    if (state !== "exists") {
      throw new Error(
        [`The result of “${step.title}” is missing or differs. Preview the task again.`, ...messages].join("\n"),
      );
    }
  }
}
