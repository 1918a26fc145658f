/** Reads a mount's OpenAPI document into endpoints, and groups those into collections and settings. */
import type { Needs } from "../../api/access";
import { api } from "../../api/client";
import { type Capability, type QueryState, useQuery } from "../../api/query";
import type { Json } from "../../lib/json";
import { humanize } from "../../lib/text";
import type { Reference } from "./references";

export type Format = "names" | "lines" | "multiline" | "sql" | "duration" | "time" | "unix-time";

export interface Schema {
  title?: string;
  type?: string | string[];
  description?: string;
  enum?: string[];
  default?: Json;
  deprecated?: boolean;
  writeOnly?: boolean;
  items?: Schema;
  properties?: Record<string, Schema>;
  required?: string[];
  additionalProperties?: boolean | Schema;
  "x-holdfast-format"?: Format;
  "x-holdfast-reference"?: Reference;
  "x-holdfast-allows-slashes"?: boolean;
  "x-holdfast-schema-by-type"?: Record<string, Schema>;
  "x-holdfast-initial"?: Json;
  "x-holdfast-required-to-create"?: boolean;
  "x-holdfast-no-effect"?: boolean;
}

interface Parameter {
  name: string;
  required?: boolean;
  deprecated?: boolean;
  description?: string;
  schema: Schema;
}

interface DocumentedOperation {
  summary: string;
  security?: unknown[];
  parameters?: Parameter[];
  requestBody?: { content: { "application/json": { schema: Schema } } };
  "x-holdfast-label"?: string;
  "x-holdfast-capabilities"?: string[];
  "x-holdfast-creates"?: boolean;
  "x-holdfast-edits"?: boolean;
  "x-holdfast-id-field"?: string;
  "x-holdfast-primary"?: boolean;
  "x-holdfast-response-formats"?: Record<string, Format>;
  "x-holdfast-writes"?: boolean;
  "x-holdfast-partial-update"?: boolean;
}

type DocumentedPath = { description: string; "x-holdfast-label"?: string; parameters?: Parameter[] } & Partial<
  Record<"get" | "post" | "patch" | "delete", DocumentedOperation>
>;

export interface Field {
  name: string;
  label: string;
  schema: Schema;
  required: boolean;
  reference?: Reference;
}

export type Verb = "read" | "list" | "write" | "patch" | "delete";

export interface Operation {
  verb: Verb;
  label: string;
  summary: string;
  fields: Field[];
  /** Whether undeclared parameters are accepted. */
  freeForm: boolean;
  /** Whether omitted parameters keep their stored values. */
  partial: boolean;
  /** Also true for a read that creates something, such as credentials. */
  writes: boolean;
  needsToken: boolean;
  needs: Needs;
  creates: boolean;
  edits: boolean;
  /** For a write that generates the ID of a new item: the response field that has it. */
  idField?: string;
  primary: boolean;
  responseFormats: Record<string, Format>;
}

export type Endpoint = {
  /** Relative to the mount, with `{name}` for each capture. */
  template: string;
  label: string;
  description: string;
  captures: Field[];
} & Partial<Record<Verb, Operation>>;

/** Named objects that can be listed and read. */
export interface Collection {
  list: Endpoint;
  item: Endpoint;
}

const VERBS: Verb[] = ["read", "list", "write", "patch", "delete"];

/** Paths that only a protocol's own clients can use. */
const PROTOCOL_PATHS = /(^|\/)(acme|ocsp|oidc|login)(\/|$)/;

const DESTRUCTIVE = /revoke|destroy|delete|rotate|trim|tidy|reset|merge|restore|replace|import|check-in|disable/;

function toField(mount: string, name: string, schema: Schema, required = false): Field {
  const declared = schema["x-holdfast-reference"];
  const reference = declared && {
    ...declared,
    path: declared.path.startsWith("/") ? declared.path.slice(1) : `${mount}/${declared.path}`,
  };
  return { name, label: schema.title ?? humanize(name), schema, required, reference };
}

function parameterField(mount: string, { name, required, description, deprecated, schema }: Parameter): Field {
  return toField(mount, name, { ...schema, description, deprecated }, required);
}

export function fieldsOf(mount: string, { properties = {}, required }: Schema = {}): Field[] {
  return Object.entries(properties).map(([name, schema]) => toField(mount, name, schema, required?.includes(name)));
}

/** Return some fields of an operation, in the order of `names`. */
export function selectFields(operation: Operation | undefined, names: string[]): Field[] {
  return names.flatMap((wanted) => operation?.fields.filter(({ name }) => name === wanted) ?? []);
}

/** Return a field as it applies to a new object. An update may omit any parameter, so its schema cannot say this. */
export function forCreation({ schema, required, ...field }: Field): Field {
  return {
    ...field,
    required: required || !!schema["x-holdfast-required-to-create"],
    schema: { ...schema, default: schema.default ?? schema["x-holdfast-initial"] },
  };
}

/** A read and a list of one path are one OpenAPI operation, which has the capabilities of both. */
function needsOf(verb: Verb, capabilities: string[]): Needs {
  const ofOtherVerb = capabilities.includes(verb) && (verb === "read" ? "list" : "read");
  return capabilities.filter((one) => one !== ofOtherVerb).map((one) => one.split(" or ") as Capability[]);
}

/** Narrow the capabilities of a write that needs "create" for a new object and "update" for an existing one. */
export function needsTo(capability: "create" | "update", { needs }: Operation): Needs {
  return needs.map((anyOf) => (anyOf.includes(capability) ? [capability] : anyOf));
}

function toOperation(mount: string, verb: Verb, documented: DocumentedOperation): Operation {
  const body = documented.requestBody?.content["application/json"].schema;
  const query = (documented.parameters ?? []).filter(({ name }) => name !== "list");
  const fields = [...query.map((parameter) => parameterField(mount, parameter)), ...fieldsOf(mount, body)];
  return {
    verb,
    label: documented["x-holdfast-label"] ?? documented.summary,
    summary: documented.summary,
    fields: fields.filter(({ schema }) => !schema.deprecated),
    freeForm: body?.additionalProperties === true,
    partial: documented["x-holdfast-partial-update"] ?? false,
    writes: documented["x-holdfast-writes"] ?? true,
    needsToken: documented.security?.length !== 0,
    needs: needsOf(verb, documented["x-holdfast-capabilities"] ?? []),
    creates: documented["x-holdfast-creates"] ?? false,
    edits: documented["x-holdfast-edits"] ?? false,
    idField: documented["x-holdfast-id-field"],
    primary: documented["x-holdfast-primary"] ?? false,
    responseFormats: documented["x-holdfast-response-formats"] ?? {},
  };
}

function toEndpoint(
  mount: string,
  template: string,
  { description, parameters = [], get, post, ...other }: DocumentedPath,
): Endpoint {
  const list = get?.parameters?.find(({ name }) => name === "list");
  return {
    template,
    description,
    label: other["x-holdfast-label"] ?? humanize(template),
    captures: parameters.map((parameter) => parameterField(mount, parameter)),
    read: get && !list?.required ? toOperation(mount, "read", get) : undefined,
    list: get && list ? toOperation(mount, "list", get) : undefined,
    write: post && toOperation(mount, "write", post),
    patch: other.patch && toOperation(mount, "patch", other.patch),
    delete: other.delete && toOperation(mount, "delete", other.delete),
  };
}

/** Load the endpoints of a mount, such as "auth/approle", or of a part of sys/, such as "sys/quotas". */
export function useEndpoints(mount: string): QueryState<Endpoint[]> {
  return useQuery(
    async (signal) => {
      const { paths } = await api.read<{ paths: Record<string, DocumentedPath> }>("sys/internal/specs/openapi", {
        query: { mount },
        signal,
      });
      return Object.entries(paths).map(([path, item]) => toEndpoint(mount, path.slice(mount.length + 2), item));
    },
    [mount],
  );
}

export function operationsOf(endpoint: Endpoint): Operation[] {
  return VERBS.flatMap((verb) => endpoint[verb] ?? []).filter(
    ({ needsToken }) => needsToken || !PROTOCOL_PATHS.test(endpoint.template),
  );
}

/** Return whether an endpoint is stored configuration, which a screen may read without being asked. */
function isStored(endpoint: Endpoint): boolean {
  const { read, write } = endpoint;
  return !!read && !read.writes && read.needsToken && !!(write ?? endpoint.delete);
}

export function collectionsOf(endpoints: Endpoint[]): Collection[] {
  return endpoints.flatMap((item) => {
    const parent = /^([^{]+)\/\{\w+\}$/.exec(item.template)?.[1];
    if (!parent || !isStored(item)) return [];
    const lists = [parent, `${parent}s`].flatMap((name) =>
      endpoints.filter((one) => one.template === name && one.list),
    );
    return lists[0] ? [{ list: lists[0], item }] : [];
  });
}

/** Select by name too: `auth/token/lookup` can also be read and written, and returns the token. */
export function settingsOf(endpoints: Endpoint[]): Endpoint[] {
  return endpoints.filter(
    (endpoint) => /^config(\/[^{]+)?$|^oidc\/config$/.test(endpoint.template) && endpoint.write && isStored(endpoint),
  );
}

/** Return the endpoints that act on one item of a collection. Their first capture is the item's name. */
export function itemEndpoints(mount: string, endpoints: Endpoint[], { list, item }: Collection): Endpoint[] {
  const isBelow = ({ template }: Endpoint) => `${template}/`.startsWith(`${item.template}/`);
  const namesItem = ({ captures }: Endpoint) =>
    captures.length === 1 && captures[0]?.reference?.path === fillPath(mount, list);
  const fields = new Set(item.write?.fields.map(({ name }) => name));
  // AppRole has a path for each single setting of a role. The role's own form covers them.
  const repeatsForm = ({ write, read, delete: reset }: Endpoint) =>
    !!read && !!reset && write?.fields.some(({ name }) => fields.has(name));
  return [
    ...endpoints.filter((endpoint) => !isBelow(endpoint) && namesItem(endpoint)),
    ...endpoints.filter((endpoint) => isBelow(endpoint) && endpoint !== item && !repeatsForm(endpoint)),
  ];
}

/** Return the write that creates an item: on the list's path if the server generates its ID, otherwise on its own. */
export function creationOf({ list, item }: Collection): Operation | undefined {
  if (list.write?.idField) return list.write;
  return item.write?.creates ? item.write : undefined;
}

/** Return whether to ask before an operation: it deletes, revokes or may overwrite something, or acts on the cluster. */
export function isDestructive(
  mount: string,
  { template }: Endpoint,
  { verb, writes, creates, edits }: Operation,
): boolean {
  const overwrites = creates || edits || verb === "patch";
  return verb === "delete" || overwrites || (writes && (mount === "sys" || DESTRUCTIVE.test(template)));
}

/**
 * Throw if a name would address another endpoint than its collection's item.
 * A link to the item "web/key" must not make the page read `roleset/web/key`, which creates a key.
 */
export function checkName({ captures }: Endpoint, name: string): void {
  if (name.includes("/") && !captures[0]?.schema["x-holdfast-allows-slashes"]) {
    throw new Error('A name here cannot contain "/".');
  }
}

/** Return the API path of an endpoint, given the values of its captures in order. */
export function fillPath(mount: string, { template }: Endpoint, values: string[] = []): string {
  const remaining = [...values];
  return [mount, template.replace(/\{\w+\}/g, (capture) => remaining.shift() || capture)].filter(Boolean).join("/");
}
