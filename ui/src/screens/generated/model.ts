/** Reads a mount's OpenAPI document into endpoints, and groups those into collections and settings. */
import type { Needs } from "../../api/access";
import { api } from "../../api/client";
import { type Capability, type QueryState, useQuery } from "../../api/query";
import type { Json } from "../../lib/json";
import { ANY_PATH, adaptPluginPath } from "./plugins";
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
  "x-holdfast-prominent"?: boolean;
  "x-holdfast-public"?: boolean;
}

interface Parameter {
  name: string;
  required?: boolean;
  deprecated?: boolean;
  description?: string;
  schema: Schema;
}

export interface DocumentedOperation {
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
  "x-holdfast-unconfirmed"?: boolean;
  "x-holdfast-no-form"?: boolean;
  "x-holdfast-resets"?: string[];
  "x-holdfast-writes"?: boolean;
  "x-holdfast-partial-update"?: boolean;
}

export interface DocumentedPath extends Partial<Record<"get" | "post" | "patch" | "delete", DocumentedOperation>> {
  description: string;
  parameters?: Parameter[];
  "x-holdfast-label"?: string;
  "x-holdfast-listing"?: Endpoint["listing"];
  "x-holdfast-mount"?: string;
}

interface ApiDocument {
  paths: Record<string, DocumentedPath>;
  components?: { schemas?: Record<string, Schema> };
  "x-holdfast-response-fields"?: Record<string, Record<string, Schema>>;
}

/** The declared fields of a response, in display order. */
export type ResponseFields = Map<string, Schema>;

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
  /** The exceptions to `partial`. */
  resets: string[];
  /** Also true for a read that creates something, such as credentials. */
  writes: boolean;
  needsToken: boolean;
  needs: Needs;
  creates: boolean;
  edits: boolean;
  /** For a write that generates the ID of a new item: the response field that has it. */
  idField?: string;
  primary: boolean;
  /** Whether to ask before sending it. */
  confirm: boolean;
  hasForm: boolean;
  response: ResponseFields;
}

export type Endpoint = {
  /** Relative to the mount, with `{name}` for each capture. */
  template: string;
  label: string;
  description: string;
  captures: Field[];
  listing?: "main" | "hidden";
} & Partial<Record<Verb, Operation>>;

/** Named objects that can be listed and read. */
export interface Collection {
  list: Endpoint;
  item: Endpoint;
}

const VERBS: Verb[] = ["read", "list", "write", "patch", "delete"];

const LIST_KEYS: Schema = { title: "Keys", "x-holdfast-public": true };

function toField(mount: string, name: string, schema: Schema, required = false): Field {
  const declared = schema["x-holdfast-reference"];
  const reference = declared && {
    ...declared,
    path: declared.path.startsWith("/") ? declared.path.slice(1) : `${mount}/${declared.path}`,
  };
  return { name, label: schema.title ?? name, schema, required, reference };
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

/** A stored object returns its parameters. If the engine declares the same name, both must agree that it is public. */
function responseFieldsOf({ post }: DocumentedPath, ofEngine: Record<string, Schema>): ResponseFields {
  const declared = new Map(Object.entries(ofEngine));
  if (!post?.["x-holdfast-creates"] && !post?.["x-holdfast-edits"]) return declared;
  const { properties = {} } = post.requestBody?.content["application/json"].schema ?? {};
  const parameters = Object.entries(properties).map(([name, schema]): [string, Schema] => {
    const isPublic = !schema.writeOnly && (!declared.has(name) || declared.get(name)?.["x-holdfast-public"]);
    return [name, { ...schema, "x-holdfast-public": isPublic }];
  });
  return new Map([...parameters, ...[...declared].filter(([name]) => !Object.hasOwn(properties, name))]);
}

function toOperation(mount: string, verb: Verb, documented: DocumentedOperation, response: ResponseFields): Operation {
  const writes = documented["x-holdfast-writes"] ?? true;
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
    resets: documented["x-holdfast-resets"] ?? [],
    writes,
    needsToken: documented.security?.length !== 0,
    needs: needsOf(verb, documented["x-holdfast-capabilities"] ?? []),
    creates: documented["x-holdfast-creates"] ?? false,
    edits: documented["x-holdfast-edits"] ?? false,
    idField: documented["x-holdfast-id-field"],
    primary: documented["x-holdfast-primary"] ?? false,
    confirm: writes && !documented["x-holdfast-unconfirmed"],
    hasForm: !documented["x-holdfast-no-form"],
    response: verb === "list" ? new Map(response).set("keys", LIST_KEYS) : response,
  };
}

function toEndpoint(
  mount: string,
  template: string,
  path: DocumentedPath,
  ofEngine: Record<string, Schema> = {},
): Endpoint {
  const { description, parameters = [], get } = path;
  const list = get?.parameters?.find(({ name }) => name === "list");
  const response = responseFieldsOf(path, ofEngine);
  const convert = (verb: Verb, documented?: DocumentedOperation) =>
    documented && toOperation(mount, verb, documented, response);
  return {
    template,
    description,
    label: path["x-holdfast-label"] ?? template,
    listing: path["x-holdfast-listing"],
    captures: parameters.map((parameter) => parameterField(mount, parameter)),
    read: list?.required ? undefined : convert("read", get),
    list: list && convert("list", get),
    write: convert("write", path.post),
    patch: convert("patch", path.patch),
    delete: convert("delete", path.delete),
  };
}

/** Load the endpoints of a mount, such as "auth/approle", or of a part of sys/, such as "sys/quotas". */
export function useEndpoints(mount: string): QueryState<Endpoint[]> {
  return useQuery(
    async (signal) => {
      const {
        paths,
        components,
        "x-holdfast-response-fields": responses,
      } = await api.read<ApiDocument>("sys/internal/specs/openapi", {
        query: { mount },
        signal,
      });
      if (Object.keys(paths).length === 0) return [toEndpoint(mount, "{path}", adaptPluginPath(ANY_PATH))];
      return Object.entries(paths).map(([path, item]) =>
        toEndpoint(
          mount,
          path.slice(mount.length + 2),
          adaptPluginPath(item, components?.schemas),
          responses?.[item["x-holdfast-mount"] ?? ""],
        ),
      );
    },
    [mount],
  );
}

export function operationsOf(endpoint: Endpoint): Operation[] {
  return VERBS.flatMap((verb) => endpoint[verb] ?? []).filter(({ hasForm }) => hasForm);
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

/** Return the stored objects that a mount has only one of. */
export function settingsOf(endpoints: Endpoint[]): Endpoint[] {
  return endpoints
    .filter(isStored)
    .filter(({ captures, list, write }) => !captures.length && !list && (write?.creates || write?.edits));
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

/**
 * Throw if the values of an endpoint's captures would address another endpoint.
 * A link to the item "web/key" must not make the page read `roleset/web/key`, which creates a key.
 */
export function checkNames({ captures }: Endpoint, names: string[]): void {
  for (const [index, name] of names.entries()) {
    if (!name.trim()) throw new Error("A name cannot be blank.");
    if (name.includes("/") && !captures[index]?.schema["x-holdfast-allows-slashes"]) {
      throw new Error('A name here cannot contain "/".');
    }
  }
}

/** Return the API path of an endpoint, given the values of its captures in order. */
export function fillPath(mount: string, { template }: Endpoint, values: string[] = []): string {
  const remaining = [...values];
  return [mount, template.replace(/\{\w+\}/g, (capture) => remaining.shift() || capture)].filter(Boolean).join("/");
}
