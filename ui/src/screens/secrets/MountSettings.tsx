import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Async, Card, Form, LinkButton, Page, TextField, toast } from "../../components";
import { crumbsOf } from "./crumbs";
import type { Mount } from "./kv";
import { changedFields, type Retention, RetentionFields } from "./Retention";

interface Config extends Retention {
  recovery_window?: string;
}

export function MountSettings({ mount }: { mount: Mount }) {
  const path = `${mount.path}config`;
  const query = useQuery((signal) => api.read<Config>(path, { signal }), []);
  return (
    <Page
      title="Mount settings"
      description={`The defaults for all secrets in ${mount.path}.`}
      crumbs={crumbsOf({ mount, path: "" }, true)}
      actions={<LinkButton to={`/engines/${mount.path.slice(0, -1)}`}>Tuning and rotators</LinkButton>}
    >
      <Card>
        <Async query={query}>
          {(config) => (
            <ConfigForm key={config} path={path} stored={{ recovery_window: "0s", ...config }} onSaved={query.reload} />
          )}
        </Async>
      </Card>
    </Page>
  );
}

function ConfigForm({ path, stored, onSaved }: { path: string; stored: Required<Config>; onSaved: () => void }) {
  const [config, setConfig] = useState(stored);
  const save = async () => {
    await api.write(path, changedFields(stored, config));
    toast("Saved the settings");
    onSaved();
  };
  return (
    <Form onSubmit={save} submitLabel="Save settings">
      <RetentionFields value={config} onChange={setConfig} zeroMeans="10" />
      <TextField
        label="Recovery window"
        required
        hint="How long a removed secret can be recovered, such as 168h. 0s disables recovery."
        value={config.recovery_window}
        onChange={(recovery_window) => setConfig({ ...config, recovery_window })}
      />
    </Form>
  );
}
