/** A task turns its inputs into a plan. The preview, the requests, the script and the Terraform all derive from it. */
import type { IconNode } from "lucide";
import type { ComponentType } from "preact";
import type { Capability } from "../../api/query";
import type { Crumb } from "../../components/Page";
import type { JsonObject } from "../../lib/json";
import type { Mount, MountKind } from "../mounts/mounts";
import type { Input, Values } from "./inputs";

/** A value that only a request may contain. Everything that is displayed names `variable` instead. */
export class Secret {
  constructor(
    readonly variable: string,
    readonly value: string,
  ) {}
}

/** The output of an earlier step, such as a generated ID. */
export class Output {
  constructor(readonly step: Step) {}
}

export type Value = string | number | boolean | Secret | Output | Value[] | Fields;
/** Undefined fields are omitted. */
export type Fields = { [name: string]: Value | undefined };
export type Outputs = Map<Step, string>;

/** A path, and the capabilities that are all required on it. */
export type Need = [path: string, ...capabilities: Capability[]];

/** For a path on which Vault mode decides which of the two a new object needs. */
export const CREATE_OR_UPDATE: Capability[] = ["create", "update"];

/** Finds an object without changing anything. */
export interface Probe {
  needs: Need[];
  /** `outputs` has those of the earlier steps whose objects exist. */
  find: (outputs?: Outputs) => Promise<JsonObject | undefined>;
  /** For a step that changes an object: that object as the last `find` read it, with `observe`. */
  observed?: object | null;
}

/** One write request. */
export interface Step {
  /** An identifier for shell variables and Terraform labels. */
  id: string;
  /** Becomes a comment in the Terraform, so it must not contain the user's text. */
  title: string;
  path: string;
  body: Fields;
  /** Defaults to `update`. */
  capabilities?: Capability[];
  /** Defaults to reading `path`. */
  probe?: Probe;
  /** The fields that an existing object must have to count as this step's result. Defaults to `body`. */
  expected?: Fields;
  /** The response field that later steps use. The probe's result and the Terraform resource have it too. */
  output?: string;
  /** Defaults to a `vault_generic_endpoint`. */
  terraform?: { type: string; arguments: Fields; blocks?: Record<string, Fields> };
  /** Something that the user must do before the request is sent. */
  gate?: { needs: Need[]; component: ComponentType<{ onPassed: () => Promise<void> }> };
}

/** Uses what the plan created. */
export interface Check {
  description: string;
  needs: Need[];
  inputs?: Input[];
  /** Yields each fact that it has verified, and throws on a failure. Without it, only the settings are verified. */
  run?: (values: Values) => AsyncGenerator<string>;
}

export interface Plan {
  /** Distinguishes the Terraform labels of several plans. */
  name: string;
  steps: Step[];
  /** Objects that must exist already, each with the message to show if it does not. */
  prerequisites?: { path: string; message: string }[];
  /** What to know before applying. */
  caution?: string;
  check: Check;
  next: { text: string; command: string; link: Crumb; action?: ComponentType };
}

export type Mounts = Record<MountKind, Mount[]>;

export interface Task<Name extends string = string> {
  id: string;
  title: string;
  description: string;
  icon: IconNode;
  /** `entered` has only the inputs that the user changed. */
  inputs(entered: Partial<Values<Name>>, mounts: Mounts): Input<Name>[];
  plan(values: Values<Name>, mounts: Mounts): Plan | Promise<Plan>;
}

export const entriesOf = (fields: Fields): [string, Value][] =>
  Object.entries(fields).filter((entry): entry is [string, Value] => entry[1] !== undefined);

/** Return a value with each secret and output replaced. */
export function substitute(value: Value, replace: (placeholder: Secret | Output) => Value): Value {
  if (value instanceof Secret || value instanceof Output) return replace(value);
  if (Array.isArray(value)) return value.map((item) => substitute(item, replace));
  if (typeof value !== "object") return value;
  return Object.fromEntries(entriesOf(value).map(([name, item]) => [name, substitute(item, replace)]));
}

/** Return a value as the preview shows it. */
export function describe(value: Value, outputs: Outputs): string {
  const shown = substitute(value, (one) =>
    one instanceof Secret ? "(hidden)" : (outputs.get(one.step) ?? `(from “${one.step.title}”)`),
  );
  if (Array.isArray(shown)) return shown.map((item) => describe(item, outputs)).join("\n");
  return typeof shown === "object" ? JSON.stringify(shown) : String(shown);
}

export const secretsOf = (step: Step): Secret[] => Object.values(step.body).filter((one) => one instanceof Secret);
