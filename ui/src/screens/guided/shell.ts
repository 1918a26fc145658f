/** Renders the pending steps of a plan as a POSIX shell script. */
import { pendingSteps, type Review } from "./execution";
import { entriesOf, Output, type Outputs, Secret, type Step, secretsOf, type Value } from "./plan";
import type { MountBody } from "./steps";

export const shellQuote = (text: string): string =>
  /^[\w./:,@%+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

const variableOf = (step: Step) => `${step.id}_${step.output}`;

/** Return the data arguments of `holdfast write` for one parameter. */
function formatParameter(name: string, value: Value, outputs: Outputs): string[] {
  if (Array.isArray(value)) return value.flatMap((item) => formatParameter(name, item, outputs));
  if (value instanceof Secret) return [`${name}=-`];
  if (value instanceof Output) {
    const existing = outputs.get(value.step);
    return existing ? formatParameter(name, existing, outputs) : [`${name}="$${variableOf(value.step)}"`];
  }
  // Without the backslash, the CLI would read a file or standard input.
  return [`${name}=${shellQuote(String(value).replace(/^(@|-$)/, "\\$1"))}`];
}

function formatEnable(command: string, path: string, { type, description, options, config }: MountBody): string {
  const flags = {
    path,
    description,
    version: options?.version,
    "max-lease-ttl": config && `${config.max_lease_ttl / 3600}h`,
  };
  const words = entriesOf(flags).map(([name, value]) => `-${name}=${shellQuote(String(value))}`);
  return `holdfast ${command} enable ${words.join(" ")} ${type}`;
}

function formatCommand(step: Step, outputs: Outputs): string {
  const { path, body, output } = step;
  const [, table, name = ""] = /^sys\/(mounts|auth|policies\/acl)\/(.+)$/.exec(path) ?? [];
  // Every line of a generated policy begins with fixed text, so none can end the here-document.
  if (table === "policies/acl") return `holdfast policy write ${shellQuote(name)} - <<'EOF'\n${body.policy}EOF`;
  if (table && body.type) return formatEnable(table === "auth" ? "auth" : "secrets", name, body as MountBody);
  // A key=value argument cannot hold an object. Steps that have one use no secrets or outputs.
  if (Object.values(body).some((value) => value?.constructor === Object)) {
    return `holdfast write ${shellQuote(path)} - <<'EOF'\n${JSON.stringify(body, null, 2)}\nEOF`;
  }
  const [secret] = secretsOf(step);
  const input = secret ? `printf %s "$${secret.variable.toUpperCase()}" | ` : "";
  const command = [
    `${input}holdfast write ${output ? `-field=${output} ` : ""}${shellQuote(path)}`,
    ...entriesOf(body).flatMap(([parameter, value]) => formatParameter(parameter, value, outputs)),
  ].join(" \\\n  ");
  return output ? `${variableOf(step)}=$(${command})` : command;
}

/**
 * The script is a subshell, so that pasting it neither changes nor ends the user's shell.
 * It has no comments, because an interactive zsh would run them as commands.
 */
export function formatScript(review: Review, namespace: string): string {
  const steps = pendingSteps(review);
  return [
    "(",
    "set -e",
    namespace
      ? `export HOLDFAST_NAMESPACE=${shellQuote(namespace)}`
      : "unset HOLDFAST_NAMESPACE VAULT_NAMESPACE BAO_NAMESPACE",
    ...steps.flatMap(secretsOf).map(({ variable }) => `: "\${${variable.toUpperCase()}:?set this variable first}"`),
    ...steps.map((step) => `\necho ${shellQuote(step.title)}\n${formatCommand(step, review.outputs)}`),
    ")\n",
  ].join("\n");
}
