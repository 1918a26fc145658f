import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { ifUnchanged, observe } from "../../api/shown";
import { useUnsavedWarning } from "../../app/router";
import { Async, Card, Form, LinkButton, Page, TextField, toast } from "../../components";
import { crumbsOf } from "./crumbs";
import { isEqual } from "./draft";
import type { Mount } from "./kv";
import { changedFields, type Retention, RetentionFields } from "./Retention";

interface Config extends Retention {
  recovery_window?: string;
}

export function MountSettings({ mount }: { mount: Mount }) {
  const path = `${mount.path}config`;
  const query = useQuery((signal) => observe<Config>(path, { signal }), []);
  return (
    <Page
      title="Mount settings"
      description={`The defaults for all secrets in ${mount.path}.`}
      crumbs={crumbsOf({ mount, path: "" }, true)}
      actions={<LinkButton to={`/engines/${mount.path.slice(0, -1)}`}>Tuning and rotators</LinkButton>}
    >
      <Card>
        <Async query={query}>
          {(config) => <ConfigForm key={config} path={path} shown={config} onSaved={query.reload} />}
        </Async>
      </Card>
    </Page>
  );
}

function ConfigForm({ path, shown, onSaved }: { path: string; shown: Config; onSaved: () => void }) {
  const stored = { recovery_window: "0s", ...shown };
  const [config, setConfig] = useState(stored);
  useUnsavedWarning(!isEqual(config, stored));
  const save = async () => {
    await ifUnchanged(shown, (options) => api.write(path, changedFields(stored, config), options));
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
