// Connects to a cluster and retries calls.
import { randomBytes, randomInt } from "node:crypto";
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { checkServerIdentity } from "node:tls";

import { CallOptions, credentials, Metadata, ServiceError, status } from "@grpc/grpc-js";

import { KvServiceClient } from "./gen/holdfast/proto/v1/kv";
import { LogicalServiceClient } from "./gen/holdfast/proto/v1/logical";

const ATTEMPT_TIMEOUT_MS = 5_000;
const RETRY_LIMIT_MS = 30_000;

type Node = { kv: KvServiceClient; logical: LogicalServiceClient };
type Callback<Response> = (error: ServiceError | null, response: Response) => void;
type Method<Response> = (node: Node, metadata: Metadata, options: CallOptions, done: Callback<Response>) => void;

/** grpc-js ignores healthCheckConfig, so this class uses one node until it fails, and then the next. */
export class Cluster {
  private readonly nodes: Node[];
  private index: number;

  constructor(addresses: string, caFile: string) {
    const ca = readFileSync(caFile);
    this.nodes = addresses.replaceAll("https://", "").split(",").map((address) => connect(address, ca));
    this.index = randomInt(this.nodes.length);
  }

  get node(): Node {
    return this.nodes[this.index];
  }

  /** Selects the next node, unless a concurrent call has already done so, and backs off. */
  async failOver(failed: Node): Promise<void> {
    if (failed === this.node) {
      this.index = (this.index + 1) % this.nodes.length;
    }
    await sleep(randomInt(100, 1000));
  }

  /** Retries a unary method. All attempts have the same request ID and token, so a write takes effect once. */
  async call<Response>(token: string, method: Method<Response>): Promise<Response> {
    const id = `${randomBytes(16).toString("hex")}-1`;
    const startMs = Date.now();
    let ageMs = 0;
    while (true) {
      const node = this.node;
      const metadata = new Metadata();
      metadata.set("x-holdfast-token", token);
      metadata.set("x-holdfast-request-id", id);
      metadata.set("x-holdfast-request-age-ms", String(ageMs));
      const options = { deadline: Date.now() + ATTEMPT_TIMEOUT_MS };
      try {
        return await new Promise((resolve, reject) => {
          method(node, metadata, options, (error, response) => (error ? reject(error) : resolve(response)));
        });
      } catch (error) {
        if (!isRetryable(error) || Date.now() - startMs > RETRY_LIMIT_MS) {
          throw error;
        }
      }
      await this.failOver(node);
      ageMs = Math.max(1, Date.now() - startMs);
    }
  }
}

function connect(address: string, ca: Buffer): Node {
  const host = address.slice(0, address.lastIndexOf(":")).replace(/^\[|\]$/g, "");
  // grpc-js sends the host as the TLS server name, where Node.js rejects an IP address. For such a host, send a
  // placeholder. The certificate is always verified against the real host.
  const serverName = isIP(host) ? "holdfast.invalid" : host;
  const tls = credentials.createSsl(ca, null, null, {
    checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
  });
  const options = {
    "grpc.ssl_target_name_override": serverName,
    "grpc.service_config": readFileSync("service-config.json", "utf8"),
    "grpc.service_config_disable_resolution": 1,
    "grpc.keepalive_time_ms": 20_000,
    "grpc.keepalive_timeout_ms": 5_000,
  };
  return { kv: new KvServiceClient(address, tls, options), logical: new LogicalServiceClient(address, tls, options) };
}

export function isRetryable(error: unknown): boolean {
  const { code } = error as ServiceError;
  return [status.UNAVAILABLE, status.DEADLINE_EXCEEDED, status.RESOURCE_EXHAUSTED].includes(code);
}
