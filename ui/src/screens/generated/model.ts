/** Reads a mount's OpenAPI document into endpoints, and groups those into collections and settings. */
import { api } from "../../api/client";
import { type QueryState, useQuery } from "../../api/query";
import type { Json } from "../../lib/json";
import { humanize } from "../../lib/text";

export interface Schema {
  type?: string | string[];
  description?: string;
  enum?: string[];
  default?: Json;
  examples?: Json[];
  deprecated?: boolean;
  writeOnly?: boolean;
  items?: Schema;
  properties?: Record<string, Schema>;
  required?: string[];
  additionalProperties?: boolean | Schema;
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
  "x-holdfast-writes"?: boolean;
  "x-holdfast-partial-update"?: boolean;
}

type DocumentedPath = { description: string; parameters?: Parameter[] } & Partial<
  Record<"get" | "post" | "patch" | "delete", DocumentedOperation>
>;

export interface Field {
  name: string;
  schema: Schema;
  required: boolean;
}

export type Verb = "read" | "list" | "write" | "patch" | "delete";

export interface Operation {
  verb: Verb;
  summary: string;
  fields: Field[];
  /** Whether undeclared parameters are accepted. */
  freeForm: boolean;
  /** Whether omitted parameters keep their stored values. */
  partial: boolean;
  /** Also true for a read that creates something, such as credentials. */
  writes: boolean;
  needsToken: boolean;
}

export type Endpoint = {
  /** Relative to the mount, with `{name}` for each capture. */
  template: string;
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

/** The operations that take the name of a collection's item, although their paths are elsewhere in the mount. */
const ITEM_OPERATIONS: [collection: RegExp, template: RegExp][] = [
  [/^roles?$/, /^(creds|sts|issue|sign|explain|encode|decode)\/\{\w+\}$/],
  [/^static-roles?$/, /^(static-creds?|rotate-role)\/\{\w+\}$/],
  [/^config$/, /^(reset|rotate-root)\/\{\w+\}$/],
  [/^keys$/, /^(code|encrypt|decrypt|rewrap|sign|verify|hmac)\/\{\w+\}$/],
];

const DESTRUCTIVE = /revoke|destroy|delete|rotate|trim|tidy|reset|merge|restore|replace|import|check-in|disable/;

function toField({ name, required = false, description, deprecated, schema }: Parameter): Field {
  return { name, required, schema: { ...schema, description, deprecated } };
}

/** Return a field as it applies to a new object. An update may omit any parameter, so its schema cannot say this. */
export function forCreation({ name, schema, required }: Field): Field {
  return {
    name,
    required: required || !!schema["x-holdfast-required-to-create"],
    schema: { ...schema, default: schema.default ?? schema["x-holdfast-initial"] },
  };
}

function toOperation(verb: Verb, documented: DocumentedOperation): Operation {
  const body = documented.requestBody?.content["application/json"].schema;
  const fields = [
    ...(documented.parameters ?? []).filter(({ name }) => name !== "list").map(toField),
    ...Object.entries(body?.properties ?? {}).map(([name, schema]) => ({
      name,
      schema,
      required: body?.required?.includes(name) ?? false,
    })),
  ];
  return {
    verb,
    summary: documented.summary,
    fields: fields.filter(({ schema }) => !schema.deprecated),
    freeForm: body?.additionalProperties === true,
    partial: documented["x-holdfast-partial-update"] ?? false,
    writes: documented["x-holdfast-writes"] ?? true,
    needsToken: documented.security?.length !== 0,
  };
}

function toEndpoint(template: string, { description, parameters = [], get, post, ...other }: DocumentedPath): Endpoint {
  const list = get?.parameters?.find(({ name }) => name === "list");
  return {
    template,
    description,
    captures: parameters.map(toField),
    read: get && !list?.required ? toOperation("read", get) : undefined,
    list: get && list ? toOperation("list", get) : undefined,
    write: post && toOperation("write", post),
    patch: other.patch && toOperation("patch", other.patch),
    delete: other.delete && toOperation("delete", other.delete),
  };
}

/** Load the endpoints of a mount, such as "auth/approle". */
export function useEndpoints(mount: string): QueryState<Endpoint[]> {
  return useQuery(
    async (signal) => {
      const { paths } = await api.read<{ paths: Record<string, DocumentedPath> }>("sys/internal/specs/openapi", {
        query: { mount },
        signal,
      });
      return Object.entries(paths).map(([path, item]) => toEndpoint(path.slice(mount.length + 2), item));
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

/** Return the title of a collection, given the path that lists it. */
export function collectionTitle(template: string): string {
  if (template === "config") return "Connections";
  return humanize(
    template.replace(/^config\//, "").replace(/(role|roleset|account|template|alphabet|transformation)$/, "$1s"),
  );
}

/** Select by name too: `auth/token/lookup` can also be read and written, and returns the token. */
export function settingsOf(endpoints: Endpoint[]): Endpoint[] {
  return endpoints.filter(
    (endpoint) => /^config(\/[^{]+)?$|^oidc\/config$/.test(endpoint.template) && endpoint.write && isStored(endpoint),
  );
}

/** Return the endpoints that act on one item of a collection. Their first capture is the item's name. */
export function itemEndpoints(endpoints: Endpoint[], { list, item }: Collection): Endpoint[] {
  const elsewhere = ITEM_OPERATIONS.find(([collection]) => collection.test(list.template))?.[1];
  const fields = new Set(item.write?.fields.map(({ name }) => name));
  // AppRole has a path for each single setting of a role. The role's own form covers them.
  const repeatsForm = ({ write, read, delete: reset }: Endpoint) =>
    !!read && !!reset && write?.fields.some(({ name }) => fields.has(name));
  return endpoints.filter(
    (endpoint) =>
      elsewhere?.test(endpoint.template) ||
      (endpoint.template.startsWith(`${item.template}/`) && !repeatsForm(endpoint)),
  );
}

/** A write that only creates would replace an object's keys, so it is not offered for editing. */
export function canEdit({ write }: Endpoint): boolean {
  return !!write && (!/^(Create|Generate)\b/.test(write.summary) || /update|replace|omitted/i.test(write.summary));
}

export function canCreate({ write }: Endpoint): boolean {
  return !!write && !/^(Update|Rename)\b/.test(write.summary);
}

/** Return whether to ask before an operation: it deletes, revokes or may overwrite something. */
export function isDestructive(endpoint: Endpoint, { verb, writes }: Operation): boolean {
  const overwrites = (verb === "write" || verb === "patch") && isStored(endpoint) && !/^code\//.test(endpoint.template);
  return verb === "delete" || overwrites || (writes && DESTRUCTIVE.test(endpoint.template));
}

/**
 * Throw if a name would address another endpoint than its collection's item.
 * A link to the item "web/key" must not make the page read `roleset/web/key`, which creates a key.
 */
export function checkName({ captures }: Endpoint, name: string): void {
  if (name.includes("/") && !captures[0]?.schema.description?.includes("May contain slashes")) {
    throw new Error('A name here cannot contain "/".');
  }
}

/** Return the API path of an endpoint, given the values of its captures in order. */
export function fillPath(mount: string, { template }: Endpoint, values: string[] = []): string {
  const remaining = [...values];
  return [mount, template.replace(/\{\w+\}/g, (capture) => remaining.shift() || capture)].filter(Boolean).join("/");
}
