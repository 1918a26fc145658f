/** Adapts the paths of a plugin binary, which Vault's SDK describes without Holdfast's declarations. */
import type { DocumentedOperation, DocumentedPath, Schema } from "./model";

export interface PluginSchema extends Schema {
  $ref?: string;
  "x-vault-displayAttrs"?: { name?: string; sensitive?: boolean };
}

/** Stands for the paths of a plugin that describes none. */
export const ANY_PATH: DocumentedPath = {
  description: "This plugin does not describe its paths. See its documentation.",
  parameters: [{ name: "path", required: true, schema: { title: "Path", type: "string" } }],
  get: { summary: "Read or list a path.", parameters: [{ name: "list", schema: {} }] },
  post: { summary: "Write to a path." },
  delete: { summary: "Delete a path." },
};

function adaptField({ "x-vault-displayAttrs": display, ...schema }: PluginSchema): Schema {
  return {
    ...schema,
    title: display?.name,
    writeOnly: display?.sensitive,
    enum: schema.enum?.map(String),
    // Any text may be PEM, and a one-line control would drop its line breaks.
    "x-holdfast-format": schema.type === "string" ? "multiline" : undefined,
  };
}

/** Any other path is returned unchanged. The SDK does not say which names have slashes, or list every parameter. */
export function adaptPluginPath(path: DocumentedPath, schemas: Record<string, Schema> = {}): DocumentedPath {
  if ([path.get, path.post, path.patch, path.delete].some((one) => one && "x-holdfast-writes" in one)) return path;
  const adapt = (operation?: DocumentedOperation) => {
    if (!operation) return undefined;
    const body: PluginSchema = operation.requestBody?.content["application/json"]?.schema ?? {};
    const { properties = {}, required } = schemas[body.$ref?.split("/").at(-1) ?? ""] ?? body;
    const fields = Object.entries(properties).map(([name, field]) => [name, adaptField(field)]);
    const schema = { properties: Object.fromEntries(fields), required, additionalProperties: true };
    const summary = operation.summary ?? path.description ?? "";
    return { ...operation, summary, requestBody: { content: { "application/json": { schema } } } };
  };
  return {
    description: path.description,
    parameters: path.parameters?.map((one) => ({
      ...one,
      schema: { ...one.schema, "x-holdfast-allows-slashes": true },
    })),
    get: adapt(path.get),
    post: adapt(path.post),
    patch: adapt(path.patch),
    delete: adapt(path.delete),
  };
}
