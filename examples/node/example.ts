// Writes each line of standard input to a secret, reads it back, and watches the secret.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Metadata } from "@grpc/grpc-js";

import { Cluster, isRetryable } from "./cluster";
import { GetRequest, GetResponse, PutRequest, PutResponse, WatchRequest, WatchResponse } from "./gen/holdfast/proto/v1/kv";
import { ExecuteRequest, ExecuteResponse, Operation } from "./gen/holdfast/proto/v1/logical";

/** Limits how long a watch can stay on a node that has lost contact with the cluster. */
const WATCH_TIMEOUT_MS = 30_000;
/** A longer timer would fire immediately. */
const TIMER_MAX_MS = 2 ** 31 - 1;

type Auth = { client_token: string; lease_duration: number };

const path = process.argv[2] ?? fail("usage: example.js PATH");
const cluster = new Cluster(requireEnv("HOLDFAST_ADDR"), requireEnv("HOLDFAST_CACERT"));
let auth: Auth;

async function main(): Promise<void> {
  await logIn();
  renewToken().catch(fail);
  watch().catch(fail);
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(`wrote version ${await write(line)}`);
    console.log(`read version ${await read()}`);
  }
  process.exit(0);
}

async function requestAuth(token: string, authPath: string, parameters: object): Promise<Auth> {
  const data = Buffer.from(JSON.stringify(parameters));
  const request = ExecuteRequest.create({ operation: Operation.OPERATION_WRITE, path: authPath, data });
  const response = await cluster.call<ExecuteResponse>(token, (node, ...rest) => node.logical.execute(request, ...rest));
  return JSON.parse(response.auth.toString());
}

async function logIn(): Promise<void> {
  const credentials = { role_id: requireEnv("ROLE_ID"), secret_id: requireEnv("SECRET_ID") };
  auth = await requestAuth("", "auth/approle/login", credentials);
  console.log("logged in");
}

async function renewToken(): Promise<void> {
  while (true) {
    await sleep(Math.min((auth.lease_duration * 1000) / 2, TIMER_MAX_MS));
    const renewed = await requestAuth(auth.client_token, "auth/token/renew-self", {});
    console.log("renewed the token");
    if (renewed.lease_duration < auth.lease_duration) {
      await logIn(); // The token is approaching its maximum TTL.
    }
  }
}

async function write(value: string): Promise<bigint> {
  const request = PutRequest.create({ path, data: Buffer.from(JSON.stringify({ value })) });
  const response = await cluster.call<PutResponse>(auth.client_token, (node, ...rest) => node.kv.put(request, ...rest));
  return response.metadata!.version;
}

async function read(): Promise<bigint> {
  const request = GetRequest.create({ path });
  const response = await cluster.call<GetResponse>(auth.client_token, (node, ...rest) => node.kv.get(request, ...rest));
  return response.metadata!.version; // response.data is the secret, as JSON.
}

async function watch(): Promise<void> {
  let revision = 0n;
  while (true) {
    const node = cluster.node;
    const token = auth.client_token;
    const metadata = new Metadata();
    metadata.set("x-holdfast-token", token);
    const request = WatchRequest.create({ paths: [path], sinceRevision: revision });
    const stream = node.kv.watch(request, metadata, { deadline: Date.now() + WATCH_TIMEOUT_MS });
    try {
      for await (const event of stream as AsyncIterable<WatchResponse>) {
        if (event.standing && revision === 0n) {
          console.log(`watch started at version ${await read()}`);
        } else if (event.change || event.resynchronize) {
          console.log(`watch reloaded version ${await read()}`);
        }
        revision = event.revision;
      }
    } catch (error) {
      if (!isRetryable(error) && token === auth.client_token) {
        throw error;
      }
    }
    await cluster.failOver(node);
  }
}

function requireEnv(name: string): string {
  return process.env[name] || fail(`set the environment variable ${name}`);
}

function fail(error: unknown): never {
  console.error(String(error));
  process.exit(1);
}

main().catch(fail);
