import { HardDrive, Plus } from "lucide";
import { useState } from "preact/hooks";
import { api, request } from "../../api/client";
import { useQuery } from "../../api/query";
import { currentNamespace } from "../../app/router";
import {
  Allowed,
  AllowedUnder,
  Async,
  Badge,
  Button,
  Card,
  ConfirmButton,
  Details,
  Dialog,
  Empty,
  Form,
  Page,
  Select,
  TextField,
} from "../../components";
import { Fields } from "../generated/Fields";
import { type Endpoint, fieldsOf, useEndpoints } from "../generated/model";
import { announceSaved, type Saved, save } from "../generated/ObjectForm";
import { changedValues, type Edits } from "../generated/values";

const AUDIT = "sys/audit";

interface Device {
  type: string;
  path: string;
  description: string;
  options: Record<string, string>;
  /** Set for a device in the node's configuration file, which the API cannot disable. */
  declared?: boolean;
}

export function AuditDevices() {
  if (!currentNamespace()) return <DeviceList />;
  return (
    <Page title="Audit devices">
      <Card>
        <Empty icon={HardDrive} title="Audit devices belong to the root namespace">
          They also record this namespace's requests. Switch to the root namespace to manage them.
        </Empty>
      </Card>
    </Page>
  );
}

function DeviceList() {
  const devices = useQuery(
    async (signal) => Object.values(await api.read<Record<string, Device>>(AUDIT, { signal })),
    [],
  );
  const endpoints = useEndpoints(AUDIT);
  const [enabling, setEnabling] = useState(false);
  const close = () => {
    setEnabling(false);
    devices.reload();
  };
  const enable = (
    <AllowedUnder path={`${AUDIT}/`} needs={[["update"], ["sudo"]]}>
      <Button variant="primary" icon={Plus} onClick={() => setEnabling(true)}>
        Enable audit device
      </Button>
    </AllowedUnder>
  );
  return (
    <Page
      title="Audit devices"
      description="Audit devices record every request. A request fails if no enabled device can record it."
      actions={enable}
    >
      <Async query={devices}>
        {(all) =>
          all.length ? (
            all.map((device) => (
              <DeviceCard key={device.path} device={device} isLast={all.length === 1} onDisabled={devices.reload} />
            ))
          ) : (
            <Card>
              <Empty icon={HardDrive} title="No audit device is enabled">
                Requests are not recorded. Audit search needs a device of the type file.
              </Empty>
            </Card>
          )
        }
      </Async>
      {enabling && (
        <Dialog wide title="Enable an audit device" onClose={close}>
          <Async query={endpoints}>{(all) => <EnableForm endpoints={all} onClose={close} />}</Async>
        </Dialog>
      )}
    </Page>
  );
}

function DeviceCard({ device, isLast, onDisabled }: { device: Device; isLast: boolean; onDisabled: () => void }) {
  const name = device.path.replace(/\/$/, "");
  const path = `${AUDIT}/${name}`;
  const disable = async () => {
    announceSaved(`Disabled ${device.path}`, await request<Saved>("DELETE", path));
    onDisabled();
  };
  const actions = device.declared ? (
    <Badge>In the configuration file</Badge>
  ) : (
    <Allowed path={path} needs={[["delete"], ["sudo"]]}>
      <ConfirmButton
        action="Disable"
        label={`Disable ${name}`}
        question={`Disable ${device.path}?`}
        typed={name}
        onConfirm={disable}
      >
        <p>
          {isLast
            ? "This is the only device, so requests are then no longer recorded."
            : "The other devices continue to record requests."}{" "}
          Existing logs are kept.
        </p>
      </ConfirmButton>
    </Allowed>
  );
  return (
    <Card title={device.path} description={device.description} actions={actions}>
      <Details items={[["type", device.type], ...Object.entries(device.options)]} />
    </Card>
  );
}

function EnableForm({ endpoints, onClose }: { endpoints: Endpoint[]; onClose: () => void }) {
  const [type, setType] = useState("file");
  const [path, setPath] = useState("");
  const [description, setDescription] = useState("");
  const [edits, setEdits] = useState<Edits>({});
  const write = endpoints.find(({ template }) => template === "{device}")?.write;
  const schemas = write?.fields.find(({ name }) => name === "options")?.schema["x-holdfast-schema-by-type"] ?? {};
  const fields = fieldsOf(AUDIT, schemas[type]);
  const enable = async () => {
    const name = path.trim().replace(/\/$/, "") || type;
    announceSaved(
      `Enabled ${name}/`,
      await save(`${AUDIT}/${name}`, { type, description, options: changedValues(fields, edits) }),
    );
    onClose();
  };
  return (
    <Form onSubmit={enable} submitLabel="Enable" onCancel={onClose}>
      <div class="field-grid">
        <Select label="Type" options={Object.keys(schemas)} value={type} onChange={setType} />
        <TextField label="Name" placeholder={type} value={path} onChange={setPath} />
      </div>
      <TextField label="Description" value={description} onChange={setDescription} />
      <Fields key={type} fields={fields} edits={edits} onChange={setEdits} />
    </Form>
  );
}
