/** Generates dynamic credentials, and reads the current credentials of static roles. */
import { KeySquare } from "lucide";
import { useLocation } from "../../app/router";
import { Card, LinkButton, Tabs } from "../../components";
import { MountScreen } from "../mounts/MountScreen";
import { RoleOperation } from "./RoleOperation";

type Source = [label: string, list: string, template: string];

const DYNAMIC: Source = ["Dynamic roles", "roles", "creds/{name}"];
const STATIC: Source = ["Static roles", "static-roles", "static-creds/{name}"];

export const SOURCES: Record<string, Source[]> = {
  database: [DYNAMIC, STATIC],
  aws: [DYNAMIC, STATIC],
  gcp: [
    ["Roleset tokens", "roleset", "roleset/{name}/token"],
    ["Roleset keys", "roleset", "roleset/{name}/key"],
    ["Static account tokens", "static-account", "static-account/{name}/token"],
    ["Static account keys", "static-account", "static-account/{name}/key"],
    ["Impersonated accounts", "impersonated-account", "impersonated-account/{name}/token"],
  ],
  kubernetes: [DYNAMIC],
  ldap: [
    ["Dynamic roles", "role", "creds/{name}"],
    ["Static roles", "static-role", "static-cred/{name}"],
    ["Libraries", "library", "library/{name}/check-out"],
  ],
  rabbitmq: [DYNAMIC],
  ssh: [
    ["Sign a key", "roles", "sign/{name}"],
    ["New key pair", "roles", "issue/{name}"],
    ["One-time password", "roles", "creds/{name}"],
  ],
};

export function Credentials() {
  const wanted = useLocation().query.get("source");
  return (
    <MountScreen
      title="Credentials"
      description="Short-lived credentials for databases, clouds and servers."
      icon={KeySquare}
      to="/credentials"
      types={Object.keys(SOURCES)}
      task={{ label: "Connect a database", to: "/guided/database" }}
    >
      {({ name: mount, type }) => {
        const sources = SOURCES[type] ?? [];
        const [label, list, template] = sources.find(([name]) => name === wanted) ?? sources[0] ?? DYNAMIC;
        const tabs = sources.map(([source]) => ({ label: source, to: "/credentials", query: { mount, source } }));
        const leases = (
          <LinkButton small to="/leases" query={{ prefix: `${mount}/` }}>
            Active leases
          </LinkButton>
        );
        return (
          <>
            {tabs.length > 1 && <Tabs tabs={tabs} current={label} />}
            <Card title={label} description="Nothing is generated or read until you ask." actions={leases}>
              <RoleOperation key={label} mount={mount} list={list} template={template} submitLabel="Get credentials" />
            </Card>
          </>
        );
      }}
    </MountScreen>
  );
}
