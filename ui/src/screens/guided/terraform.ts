/** Renders the pending steps of a plan as resources of Terraform's Vault provider. */
import { pendingSteps, type Review } from "./execution";
import { entriesOf, type Fields, Output, Secret, type Step, secretsOf, type Value } from "./plan";

type Attribute = [name: string, expression: string];

function formatString(text: string): string {
  // A run of sigils before a brace has no escape of its own, so it is interpolated as a constant.
  const literal = (source: string) =>
    source.replace(/([$%]+)\{/g, (_, sigils: string) =>
      sigils.length > 1 ? `\${"${sigils}"}{` : `${sigils}${sigils}{`,
    );
  return text.endsWith("\n") && !/^\s*EOT\s*$/m.test(text)
    ? `<<EOT\n${literal(text)}EOT`
    : literal(JSON.stringify(text));
}

/** Return one line for each attribute, aligned as by `terraform fmt`. */
function formatAttributes(attributes: Attribute[], indent: string): string {
  const isNested = ([, expression]: Attribute) => /^[^\n]*\{\n/.test(expression);
  const flat = attributes.filter((one) => !isNested(one));
  const width = Math.max(...flat.map(([name]) => name.length));
  return [
    ...flat.map(([name, expression]) => `${indent}${name.padEnd(width)} = ${expression}\n`),
    ...attributes.filter(isNested).map(([name, expression]) => `${indent}${name} = ${expression}\n`),
  ].join("");
}

export function formatTerraform(review: Review, namespace: string): string {
  const prefix = review.plan.name.replace(/[^\w-]/g, "_");
  const typeOf = (step: Step) => step.terraform?.type ?? "vault_generic_endpoint";
  const addressOf = (step: Step) => `${typeOf(step)}.${prefix}_${step.id}`;

  const attributesOf = (fields: Fields, indent: string) =>
    entriesOf(fields).map(([name, value]): Attribute => [name, formatValue(value, indent)]);

  function formatValue(value: Value, indent: string): string {
    if (value instanceof Secret) return `var.${value.variable}`;
    if (value instanceof Output) {
      const { step } = value;
      const existing = review.outputs.get(step);
      return existing
        ? formatString(existing)
        : `${addressOf(step)}.${step.terraform ? "" : "write_data."}${step.output}`;
    }
    if (Array.isArray(value)) return `[${value.map((item) => formatValue(item, indent)).join(", ")}]`;
    if (typeof value !== "object") return typeof value === "string" ? formatString(value) : String(value);
    return `{\n${formatAttributes(attributesOf(value, `${indent}  `), `${indent}  `)}${indent}}`;
  }

  function formatResource(step: Step, previous: Step | undefined): string {
    const { path, body, output, terraform } = step;
    const generic = { path, disable_read: true, disable_delete: true, write_fields: output && [output] };
    const attributes = attributesOf({ namespace: namespace || undefined, ...(terraform?.arguments ?? generic) }, "  ");
    if (!terraform) attributes.push(["data_json", `jsonencode(${formatValue(body, "  ")})`]);
    const parts = [
      formatAttributes(attributes, "  "),
      ...Object.entries(terraform?.blocks ?? {}).map(([name, block]) => `  ${name} ${formatValue(block, "  ")}\n`),
      ...(previous ? [`  depends_on = [${addressOf(previous)}]\n`] : []),
    ];
    return `# ${step.title}\nresource "${typeOf(step)}" "${prefix}_${step.id}" {\n${parts.join("\n")}}\n`;
  }

  const steps = pendingSteps(review);
  return [
    ...steps
      .flatMap(secretsOf)
      .map(({ variable }) => `variable "${variable}" {\n  type      = string\n  sensitive = true\n}\n`),
    ...steps.map((step, index) => formatResource(step, steps[index - 1])),
  ].join("\n");
}
