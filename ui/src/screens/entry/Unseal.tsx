import { useState } from "preact/hooks";
import { request } from "../../api/client";
import { refreshSeal, type SealStatus } from "../../app/seal";
import { Alert, Button, Checkbox, Form, TextField, toast } from "../../components";
import { EntryPage } from "./EntryPage";

interface UnsealResponse {
  progress: number;
  members?: { node_id: string; unsealed: boolean; already: boolean; reason: string }[];
}

/** Return the number of shares that the node has afterwards. */
async function sendUnseal(body: object): Promise<number> {
  try {
    const { members, progress } = await request<UnsealResponse>("POST", "sys/unseal", {
      body,
      token: "",
      namespace: "",
    });
    for (const member of members ?? []) {
      if (!member.unsealed && !member.already) toast(`${member.node_id} is still sealed: ${member.reason}`, "danger");
    }
    return progress;
  } finally {
    await refreshSeal();
  }
}

export function Unseal({ status }: { status: SealStatus }) {
  const [share, setShare] = useState("");
  const [cluster, setCluster] = useState(true);
  const submit = async () => {
    setShare("");
    const progress = await sendUnseal({ key: share.trim(), cluster });
    if (progress > 0 && progress === status.progress)
      throw new Error("This share was entered already. Enter another one.");
  };
  return (
    <EntryPage
      title="This node is sealed"
      description={`It serves no secrets until ${status.t} of the ${status.n} key shares are entered.`}
    >
      {status.last_seal_reason && <Alert tone="neutral">Reason: {status.last_seal_reason}</Alert>}
      <div role="status">
        {status.progress} of {status.t} shares entered
        <div class="share-progress">
          {Array.from({ length: status.t }, (_, index) => (
            <i key={index} class={index < status.progress ? "done" : undefined} />
          ))}
        </div>
      </div>
      <Form
        onSubmit={submit}
        submitLabel="Submit share"
        actions={status.progress > 0 && <Button onClick={() => sendUnseal({ reset: true })}>Start over</Button>}
      >
        <TextField label="Key share" type="password" value={share} onChange={setShare} required autoFocus />
        <Checkbox label="Unseal all nodes of the cluster" value={cluster} onChange={setCluster} />
      </Form>
    </EntryPage>
  );
}
