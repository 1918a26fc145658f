/** The seal status of the node that serves the page. */
import { lastFailure, request } from "../api/client";
import { Store } from "../lib/store";

export interface SealStatus {
  initialized: boolean;
  sealed: boolean;
  t: number;
  n: number;
  progress: number;
  node_id: string;
  cluster_name: string;
  role: string;
  last_seal_reason: string;
  next_step: string;
  drill?: boolean;
  ready: boolean;
  reason: string;
}

const UNREADY_POLL_MS = 2000;
const READY_POLL_MS = 15_000;

/** `status` is the last known status; `error` is set while the node does not respond. */
export const seal = new Store<{ status?: SealStatus; error?: unknown }>({});

let timer: number | undefined;
let latestCall = 0;

export async function refreshSeal(): Promise<void> {
  const call = ++latestCall;
  clearTimeout(timer);
  const result = await request<SealStatus>("GET", "sys/seal-status", {
    token: "",
    namespace: "",
    timeoutMs: 10_000,
  }).then(
    (status) => ({ status, error: undefined }),
    (error: unknown) => ({ status: seal.value.status, error }),
  );
  if (call !== latestCall) return;
  seal.set(result);
  timer = setTimeout(refreshSeal, result.error || !result.status?.ready ? UNREADY_POLL_MS : READY_POLL_MS);
}

export function watchSeal(): void {
  void refreshSeal();
  lastFailure.subscribe(() => {
    const suspect = lastFailure.value?.status === 0 || lastFailure.value?.status === 503;
    if (suspect && !seal.value.error && !seal.value.status?.sealed) void refreshSeal();
  });
}
