import { useState } from "preact/hooks";
import { useAllows } from "../../api/access";
import { type Options, request } from "../../api/client";
import { useQuery } from "../../api/query";
import { ifUnchanged, observe } from "../../api/shown";
import { currentNamespace, useUnsavedWarning } from "../../app/router";
import { Alert, Async, Card, Empty, Form, TextArea } from "../../components";
import { readList } from "../../lib/text";
import { announceSaved, type Saved } from "../generated/ObjectForm";
import { DESTINATIONS } from "./subscriptions";

interface Allowed {
  allowed_hosts: string[];
  allowed_networks: string[];
  proxied_hosts: string[];
}

export function Destinations() {
  if (!currentNamespace()) return <RootDestinations />;
  return (
    <Card>
      <Empty title="The root namespace allows the destinations">Select it to see or change them.</Empty>
    </Card>
  );
}

function RootDestinations() {
  const query = useQuery((signal) => observe<Allowed>(DESTINATIONS, { signal }), []);
  return (
    <Card title="Allowed destinations" description="They apply to every message of every namespace.">
      <Async query={query}>{(stored) => <Lists key={stored} stored={stored} onSaved={query.reload} />}</Async>
    </Card>
  );
}

function Lists({ stored, onSaved }: { stored: Allowed; onSaved: () => void }) {
  const [hosts, setHosts] = useState(stored.allowed_hosts.join("\n"));
  const [networks, setNetworks] = useState(stored.allowed_networks.join("\n"));
  const [proxied, setProxied] = useState(stored.proxied_hosts.join("\n"));
  const mayWrite = useAllows(DESTINATIONS)([["update"], ["sudo"]]);
  const ifChanged = (text: string, before: string[]) => (text === before.join("\n") ? undefined : readList(text));
  const changes = {
    allowed_hosts: ifChanged(hosts, stored.allowed_hosts),
    allowed_networks: ifChanged(networks, stored.allowed_networks),
    proxied_hosts: ifChanged(proxied, stored.proxied_hosts),
  };
  const unsaved = Object.values(changes).some(Boolean);
  useUnsavedWarning(unsaved);
  const save = async () => {
    const write = (options: Options) => request<Saved>("POST", DESTINATIONS, { ...options, body: changes });
    announceSaved("Saved the allowed destinations", await ifUnchanged(stored, write));
    onSaved();
  };
  return (
    <Form onSubmit={save} submitLabel="Save" disabled={!unsaved}>
      {!stored.allowed_hosts.length && <Alert>No host is allowed yet, so no subscription can be created.</Alert>}
      <div class="grid">
        <TextArea
          label="Hosts"
          hint="One per line: a name, *.example.com or an IP address. Without :PORT, the port is 443."
          mono
          disabled={!mayWrite}
          value={hosts}
          onChange={setHosts}
        />
        <TextArea
          label="Private networks"
          hint="One CIDR block per line. A host must resolve to a public address, or to one in these blocks."
          mono
          disabled={!mayWrite}
          value={networks}
          onChange={setNetworks}
        />
        <TextArea
          label="Through the proxy"
          hint="One allowed host per line, without a pattern. The nodes' outbound proxy resolves and contacts these."
          mono
          disabled={!mayWrite}
          value={proxied}
          onChange={setProxied}
        />
      </div>
    </Form>
  );
}
