import { Download } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { request } from "../../api/client";
import { useUnsavedWarning } from "../../app/router";
import { refreshSeal, type SealStatus } from "../../app/seal";
import { Alert, Button, Checkbox, Details, Form, MaskedValue, TextField } from "../../components";
import { download } from "../../lib/download";
import { formatCount } from "../../lib/format";
import { Store } from "../../lib/store";
import { EntryPage } from "./EntryPage";

interface Keys {
  keys: string[];
  root_token?: string;
  verification_nonce?: string;
  /** How many of the keys unseal a node, if that is known. */
  threshold?: number;
}

/** New unseal keys, until the user confirms having saved them. They exist only in memory. */
export const newKeys = new Store<Keys | null>(null);

export function Initialize({ status }: { status: SealStatus }) {
  const [shares, setShares] = useState("5");
  const [threshold, setThreshold] = useState("3");
  const initialize = async () => {
    const body = { secret_shares: Number(shares), secret_threshold: Number(threshold) };
    // The API would replace 0 with its default.
    if (Object.values(body).some((count) => count < 1))
      throw new Error("The shares and the threshold must be at least 1.");
    const keys = await request<Keys>("POST", "sys/init", { body, token: "", namespace: "" });
    newKeys.set({ ...keys, threshold: body.secret_threshold });
  };
  return (
    <EntryPage
      title="Initialize the cluster"
      description="Holdfast creates the key that protects all data, and splits that key into shares. This happens once."
    >
      {status.role === "joining" && (
        <Alert tone="warning" title="Do not initialize a node that should join an existing cluster">
          {status.next_step}
        </Alert>
      )}
      <Form respondsOnce onSubmit={initialize} submitLabel="Initialize">
        <TextField
          label="Key shares"
          type="number"
          value={shares}
          onChange={setShares}
          hint="One for each key holder."
          required
          autoFocus
        />
        <TextField
          label="Threshold"
          type="number"
          value={threshold}
          onChange={setThreshold}
          hint="How many shares unseal a node."
          required
        />
      </Form>
    </EntryPage>
  );
}

/** Return an item of `Details` that reveals, copies and downloads a key. */
export const keyItem = (label: string, value: string): [string, ComponentChildren] => [
  label,
  <div class="masked" key={label}>
    <div class="grow">
      <MaskedValue value={value} label={label.toLowerCase()} />
    </div>
    <Button
      small
      variant="ghost"
      icon={Download}
      label={`Download ${label.toLowerCase()}`}
      onClick={() => download(`holdfast-${label.toLowerCase().replace(" ", "-")}.txt`, `${value}\n`)}
    />
  </div>,
];

export function SaveKeys({ keys }: { keys: Keys }) {
  const [saved, setSaved] = useState(false);
  useUnsavedWarning(true);
  const finish = async () => {
    await refreshSeal();
    newKeys.set(null);
  };
  return (
    <EntryPage title="Save the keys" wide>
      <Alert tone="warning" title="These keys are shown only once">
        {keys.threshold && `Unsealing needs ${keys.threshold} of ${formatCount(keys.keys.length, "share")}. `}
        Give each share to a different person. Without enough shares, nobody can recover the data.
        {keys.verification_nonce && " They take effect after they are verified on the Rekey page."}
      </Alert>
      <div class="key-list">
        <Details
          items={[
            ...keys.keys.map((key, index) => keyItem(`Share ${index + 1}`, key)),
            ...(keys.root_token ? [keyItem("Root token", keys.root_token)] : []),
            ["Verification nonce", keys.verification_nonce || undefined],
          ]}
        />
      </div>
      <Form onSubmit={finish} submitLabel="Continue" disabled={!saved}>
        <Checkbox
          label={`I have saved the shares${keys.root_token ? " and the root token" : ""}`}
          value={saved}
          onChange={setSaved}
        />
      </Form>
    </EntryPage>
  );
}
