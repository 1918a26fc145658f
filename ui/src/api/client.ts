/** The client of the Vault-compatible HTTP API. Paths are relative to /v1/ and not encoded. */
import { currentNamespace, encodePath, type Query } from "../app/router";
import { session } from "../app/session";
import { isJsonObject, type JsonObject, parseJson, stringifyJson } from "../lib/json";
import { Store } from "../lib/store";
import { askUser } from "./challenge";
import { approvedLoads, keyOf, type RequestStatus, waitingRequests } from "./held";

const TIMEOUT_MS = 60_000;

const WRAP_TTL = "X-Vault-Wrap-TTL";
export const OBSERVE = "X-Holdfast-Observe";

const CLIENT_ID = [...crypto.getRandomValues(new Uint8Array(16))]
  .map((byte) => byte.toString(16).padStart(2, "0"))
  .join("");
let writeCount = 0;

/** The API prefixes messages with the phrases that Vault's clients match. Some messages begin with the same words. */
const REPEATED_PHRASE = /^([^:]+): (?=\1)/;

export class ApiError extends Error {
  /** The capability that the failed request uses, if it is known. */
  capability?: string;

  /** `status` is 0 if the node did not respond. `body` is the parsed response, if any. */
  constructor(
    readonly status: number,
    message: string,
    readonly path = "",
    readonly body?: JsonObject,
    /** The fields of the X-Holdfast-Error header, such as `reason`. */
    readonly details: Record<string, string | undefined> = {},
  ) {
    super(message);
  }
}

export const hasStatus = (error: unknown, status: number): boolean =>
  error instanceof ApiError && error.status === status;
export const detailsOf = (error: unknown): ApiError["details"] => (error instanceof ApiError ? error.details : {});
export const isDenied = (error: unknown): boolean => hasStatus(error, 403);
export const isNotFound = (error: unknown): boolean => hasStatus(error, 404);
export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));

export interface WrapInfo {
  token: string;
  accessor: string;
  ttl: number;
  creation_time: string;
  creation_path: string;
  awaits_approval?: boolean;
}

export interface Envelope<T> {
  data: T;
  auth?: JsonObject | null;
  wrap_info?: WrapInfo | null;
  warnings?: string[] | null;
  lease_id?: string;
  lease_duration?: number;
  renewable?: boolean;
}

export interface Options {
  /** An array becomes a repeated parameter. */
  query?: Record<string, Query[string] | string[]>;
  /** Sent as JSON, except that a Blob is sent as it is. */
  body?: unknown;
  /** Replaces the selected namespace; "" is the root namespace. */
  namespace?: string;
  /** Replaces the session's token; "" sends no token. */
  token?: string;
  headers?: Record<string, string>;
  /** Lets the node retry a write across a leader change. An attempt with another MFA code gets another ID. */
  withRequestId?: boolean;
  /** A request with a signal loads a screen. Only other requests ask the user for an MFA code or for approval. */
  signal?: AbortSignal;
  timeoutMs?: number;
  /** Return a response that is not a JSON object as a `FileBody`, instead of throwing. */
  acceptsFile?: boolean;
  /** Receives a successful response even if the session has ended or the namespace has changed meanwhile. */
  onResponse?: (body: JsonObject, headers: Headers, wasHeld?: boolean) => void;
}

export class FileBody {
  constructor(readonly file: Blob) {}
}

/** A control group requires approval, so the request has not run. */
export class ApprovalRequired extends ApiError {
  /** `obtain` leads the user through the approval. The page's next load of the same request then succeeds. */
  constructor(
    path: string,
    readonly obtain: () => Promise<void>,
  ) {
    super(403, "This request needs approval, and has not run.", path);
  }
}

/** The last failure of a request with the session's token. The application then checks the token and the seal. */
export const lastFailure = new Store<ApiError | null>(null);

/** Send a request and return the response, whatever its status. Throws ApiError if the node does not respond. */
export async function send(method: string, path: string, options: Options = {}): Promise<Response> {
  // The browser would resolve these segments, and so send the request to a different path than the screen shows.
  if (path.split("/").some((segment) => segment === "." || segment === "..")) {
    throw new ApiError(400, 'A path cannot contain the segments "." or "..".', path);
  }
  // The node would redirect to the path without the empty segment, which is reported like a network failure.
  if (path.startsWith("/") || path.includes("//")) {
    throw new ApiError(400, "A name cannot start with a slash, or contain two in a row.", path);
  }
  const { body, token = session.value?.token, namespace = currentNamespace() } = options;
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(options.query ?? {})) {
    if (value !== undefined && value !== "") for (const item of [value].flat()) search.append(name, String(item));
  }
  if (/[^\x20-\x7e]/.test(`${token}${namespace}`)) {
    throw new ApiError(400, "A token or namespace can contain only printable ASCII characters.", path);
  }
  const headers = new Headers(options.headers);
  if (token) headers.set("X-Vault-Token", token);
  if (namespace) headers.set("X-Vault-Namespace", namespace);
  if (options.withRequestId) headers.set("X-Holdfast-Request-Id", `${CLIENT_ID}-${++writeCount}`);
  if (body !== undefined && !(body instanceof Blob)) {
    headers.set("Content-Type", method === "PATCH" ? "application/merge-patch+json" : "application/json");
  }
  const timeout = AbortSignal.timeout(options.timeoutMs ?? TIMEOUT_MS);
  try {
    return await fetch(`/v1/${encodePath(path)}${search.size ? `?${search}` : ""}`, {
      method,
      headers,
      body: body === undefined || body instanceof Blob ? body : stringifyJson(body),
      cache: "no-store",
      redirect: "error",
      signal: options.signal ? AbortSignal.any([options.signal, timeout]) : timeout,
    });
  } catch (error) {
    if (options.signal?.aborted) throw error;
    const failure = new ApiError(
      0,
      "The node did not respond. Check your connection and that the node is running.",
      path,
    );
    if (options.token === undefined) lastFailure.set(failure);
    throw failure;
  }
}

function parseBody(text: string): JsonObject | undefined {
  try {
    const body = parseJson(text);
    return isJsonObject(body) ? body : undefined;
  } catch {
    return undefined; // for example, a load balancer's error page
  }
}

/** Return the error that a failed response describes. */
export async function errorOf(response: Response, path: string): Promise<ApiError> {
  const body = parseBody(await response.text());
  const errors = Array.isArray(body?.errors) ? body.errors.join("\n").replace(REPEATED_PHRASE, "") : "";
  const fallback =
    response.status === 404 ? `Nothing exists at ${path}.` : `The node returned HTTP ${response.status}.`;
  const details = Object.fromEntries(new URLSearchParams(response.headers.get("X-Holdfast-Error") ?? ""));
  const blankList =
    details.blank_list &&
    `The list of ${details.blank_list.replaceAll("_", " ")} has only spaces or commas. Add an entry, or empty the field to restrict nothing.`;
  return new ApiError(response.status, blankList || errors || fallback, path, body, details);
}

/** Return the MFA method whose code a denied request lacks. */
function missingMfaMethod(error: unknown): string | undefined {
  return detailsOf(error).mfa_method;
}

/** Return whether a request failed only for lack of an MFA code or an approval. */
export const needsChallenge = (error: unknown): boolean =>
  error instanceof ApprovalRequired || Boolean(missingMfaMethod(error));

/** Throw if the session ends before `step` does, so that its outcome cannot reach the tab's next user. */
export function withinSession<T>(step: Promise<T>, options: Options = {}): Promise<T> {
  const token = session.value?.token;
  if (!token || options.token !== undefined) return step;
  return step.finally(() => {
    if (token !== session.value?.token) {
      throw new ApiError(409, "The session ended during a request. Check its result before you repeat it.");
    }
  });
}

/**
 * Send a request and return the whole response body; `{}` if there is none. Throws ApiError.
 * It also throws if the session ends or the namespace changes meanwhile, so that an action with several requests stops.
 */
export function request<T = Envelope<JsonObject>>(method: string, path: string, options: Options = {}): Promise<T> {
  const namespace = options.namespace ?? currentNamespace();
  const response = requestWithApproval<T>(method, path, { ...options, namespace }).finally(() => {
    if (options.namespace === undefined && namespace !== currentNamespace()) {
      const message = `You switched namespaces during a request to ${path}. Switch back to check the result.`;
      throw new ApiError(409, message, path);
    }
  });
  return withinSession(response, options);
}

/** Only the user whose token an action uses is asked for an MFA code or for approval. */
const mayPrompt = ({ signal, token }: Options): boolean =>
  !signal && (token === undefined || token === session.value?.token);

async function requestWithApproval<T>(method: string, path: string, options: Options): Promise<T> {
  const key = () => keyOf(method, path, options);
  const loaded = approvedLoads.size ? approvedLoads.get(key()) : undefined;
  if (loaded && (options.signal || loaded.isFresh)) {
    loaded.isFresh = false;
    options.onResponse?.(loaded.body, loaded.headers, true);
    return loaded.body as T;
  }
  if (method !== "GET" && !options.signal) approvedLoads.clear();

  const { namespace } = options;
  const obtain = async () => {
    let headers = new Headers();
    const onResponse = (_: JsonObject, received: Headers) => (headers = received);
    const body = await request<JsonObject>(method, path, { ...options, signal: undefined, onResponse });
    approvedLoads.set(key(), { body, headers, isFresh: true });
  };
  const refusal = () => new ApprovalRequired(path, obtain);
  let wrapInfo = waitingRequests.size && mayPrompt(options) ? waitingRequests.get(key()) : undefined;
  if (!wrapInfo || !(await mayStillRun(wrapInfo, options))) {
    const body = await requestOrFile<T & Partial<Envelope<unknown>>>(method, path, options, refusal);
    wrapInfo = heldIn(body, path, options);
    if (!wrapInfo) return body;
    waitingRequests.set(key(), wrapInfo);
  }
  if (!mayPrompt(options)) throw refusal();

  const { token, accessor } = wrapInfo;
  const headers = headersForUnwrapping(options);
  const onResponse = (body: JsonObject, received: Headers) => options.onResponse?.(body, received, true);
  const unwrap = () =>
    requestOnce<T>("POST", "sys/wrapping/unwrap", { body: { token }, namespace, headers, onResponse });
  const body = await askUser({ kind: "approval", accessor, namespace }, path, unwrap, refusal());
  waitingRequests.delete(key());
  return body;
}

/** Return the headers that concern the response. A precondition from unwrapping lacks the read's parameters. */
function headersForUnwrapping({ headers = {}, query = {} }: Options): Record<string, string> {
  const hasParameters = Object.values(query).some((value) => value !== undefined && value !== "");
  const names = hasParameters ? [WRAP_TTL] : [WRAP_TTL, OBSERVE];
  return Object.fromEntries(Object.entries(headers).filter(([name]) => names.includes(name)));
}

/** Send a request. If it needs approval, the approvers get it only after the user has confirmed that. */
async function requestOrFile<T extends Partial<Envelope<unknown>>>(
  method: string,
  path: string,
  options: Options,
  refusal: () => Error,
): Promise<T> {
  try {
    const headers = { ...options.headers, "X-Holdfast-Approval": "never" };
    return await requestWithMfa<T>(method, path, { ...options, headers });
  } catch (error) {
    if (!detailsOf(error).approval) throw error;
  }
  if (!mayPrompt(options)) throw refusal();
  const reason = await askUser({ kind: "reason" }, path, async (text) => text, refusal());
  const body = await requestWithMfa<T>(method, path, options);
  const wrapInfo = heldIn(body, path, options);
  if (wrapInfo) waitingRequests.set(keyOf(method, path, options), wrapInfo); // also if the reason gets lost
  if (wrapInfo && reason) await requestOwn("reason", { accessor: wrapInfo.accessor, reason }, options);
  return body;
}

/** Return the wrapping token of a held request. One that was not asked for always is. */
function heldIn({ wrap_info }: Partial<Envelope<unknown>>, path: string, options: Options): WrapInfo | undefined {
  const isWanted = options.headers?.[WRAP_TTL] || path.startsWith("sys/wrapping/");
  return wrap_info && (wrap_info.awaits_approval || !isWanted) ? wrap_info : undefined;
}

async function mayStillRun({ accessor }: WrapInfo, options: Options): Promise<boolean> {
  try {
    const { state } = (await requestOwn("status", { accessor }, options)).data;
    return state === "waiting" || state === "approved";
  } catch (error) {
    if (hasStatus(error, 400)) return false; // it has expired, or was completed or withdrawn
    throw error;
  }
}

function requestOwn(route: string, body: JsonObject, { namespace }: Options): Promise<Envelope<RequestStatus>> {
  return withinSession(requestOnce("POST", `sys/control-group/own/${route}`, { body, namespace }));
}

async function requestWithMfa<T>(method: string, path: string, options: Options): Promise<T> {
  const codes = new Map<string, string>();
  const attempt = () => {
    const mfa = [...codes].map(([name, code]) => `${name}:${code}`).join(",");
    const headers = mfa ? { ...options.headers, "X-Vault-MFA": mfa } : options.headers;
    return withinSession(requestOnce<T>(method, path, { ...options, headers }), options).then(
      (body) => ({ body, error: undefined }),
      (error: ApiError) => {
        if (missingMfaMethod(error) && mayPrompt(options)) return { body: undefined, error };
        throw error;
      },
    );
  };
  let result = await attempt();
  while (result.error) {
    const name = missingMfaMethod(result.error) as string;
    const withCode = (code: string) => {
      codes.set(name, code);
      return attempt();
    };
    result = await askUser({ kind: "mfa", method: name }, path, withCode, result.error);
  }
  return result.body as T;
}

/** Return the body of a response with status 204. In Vault mode, it may have warnings in a header. */
function warningsOf(response: Response): JsonObject {
  const warnings = new URLSearchParams(response.headers.get("X-Holdfast-Warnings") ?? "").getAll("warning");
  return warnings.length ? { warnings } : {};
}

const CAPABILITIES: Record<string, string> = {
  GET: "read",
  POST: "create or update",
  PATCH: "patch",
  DELETE: "delete",
};

async function requestOnce<T>(method: string, path: string, options: Options): Promise<T> {
  const response = await send(method, path, options);
  if (!response.ok) {
    const error = await errorOf(response, path);
    error.capability = options.query?.list ? "list" : CAPABILITIES[method];
    if (options.token === undefined) lastFailure.set(error);
    throw error;
  }
  const bytes = await response.arrayBuffer();
  const body = response.status === 204 ? warningsOf(response) : parseBody(new TextDecoder().decode(bytes));
  if (!body && options.acceptsFile) return new FileBody(new Blob([bytes])) as T;
  if (!body) throw new ApiError(502, "The response is not a JSON object. Check the proxy in front of the node.", path);
  options.onResponse?.(body, response.headers);
  return body as T;
}

async function requestData<T>(method: string, path: string, options?: Options): Promise<T> {
  return (await request<Envelope<T>>(method, path, options)).data;
}

/** Each method returns the response's `data`. Use `request` for `auth`, `wrap_info`, leases and warnings. */
export const api = {
  read: <T = JsonObject>(path: string, options?: Options) => requestData<T>("GET", path, options),
  write: <T = JsonObject>(path: string, body: unknown = {}, options?: Options) =>
    requestData<T>("POST", path, { ...options, body }),
  patch: <T = JsonObject>(path: string, body: unknown, options?: Options) =>
    requestData<T>("PATCH", path, { ...options, body }),
  delete: (path: string, options?: Options) => requestData<unknown>("DELETE", path, options),

  /** List a path. An empty list, which the API reports as 404, has no keys. */
  async list<Info = JsonObject>(
    path: string,
    options?: Options,
  ): Promise<{ keys: string[]; key_info?: Record<string, Info> }> {
    try {
      const data = await requestData<{ keys?: string[] }>("GET", path, {
        ...options,
        query: { ...options?.query, list: true },
      });
      return { ...data, keys: data?.keys ?? [] };
    } catch (error) {
      const errors = error instanceof ApiError ? error.body?.errors : undefined;
      if (isNotFound(error) && Array.isArray(errors) && errors.length === 0) return { keys: [] };
      throw error;
    }
  },
};
