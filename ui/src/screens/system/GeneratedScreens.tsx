/** The screens of `sys/` that consist of generated forms alone. */
import { ApiError } from "../../api/client";
import { useLocation } from "../../app/router";
import { Async, Card, CodeBlock, ErrorState, Page, Tabs } from "../../components";
import { CollectionView, Setting } from "../generated/CollectionView";
import { collectionsOf, type Endpoint, useEndpoints } from "../generated/model";
import { Operations } from "../generated/Operations";

const QUOTA_VIEWS = [
  { view: "rate-limit", label: "Rate limits" },
  { view: "lease-count", label: "Lease counts" },
  { view: "config", label: "Configuration" },
] as const;

const EXAMPLE_PASSWORD_POLICY = `length = 24
rule "charset" {
  charset = "abcdefghijklmnopqrstuvwxyz"
}
rule "charset" {
  charset   = "0123456789"
  min-chars = 2
}`;

/** The collection or the setting at `mount`/`view`. */
function View({ mount, view, to }: { mount: string; view: string; to: string }) {
  const render = (endpoints: Endpoint[]) => {
    const collection = collectionsOf(endpoints).find(({ list }) => list.template === view);
    if (collection) return <CollectionView key={view} {...{ mount, endpoints, collection, to }} query={{ view }} />;
    const endpoint = endpoints.find(({ template }) => template === view);
    if (endpoint) return <Setting mount={mount} endpoint={endpoint} />;
    return <ErrorState error={new ApiError(403, `Your policies grant nothing under ${mount}/${view}.`)} />;
  };
  return <Async query={useEndpoints(mount)}>{render}</Async>;
}

export function Quotas() {
  const wanted = useLocation().query.get("view");
  const current = QUOTA_VIEWS.find(({ view }) => view === wanted) ?? QUOTA_VIEWS[0];
  return (
    <Page title="Quotas" description="Quotas limit the request rate and the number of leases on a path.">
      <Tabs
        current={current.label}
        tabs={QUOTA_VIEWS.map(({ view, label }) => ({ label, to: "/quotas", query: { view } }))}
      />
      <View mount="sys/quotas" view={current.view} to="/quotas" />
    </Page>
  );
}

export function PasswordPolicies() {
  const isWriting = !!useLocation().query.get("action");
  return (
    <Page title="Password policies" description="A password policy defines the passwords that engines generate.">
      <View mount="sys/policies" view="password" to="/password-policies" />
      {isWriting && (
        <Card title="Example" description="24 lowercase letters and digits, with at least two digits.">
          <CodeBlock label="example" text={EXAMPLE_PASSWORD_POLICY} />
        </Card>
      )}
    </Page>
  );
}

export function SystemApi() {
  return (
    <Page title="System API" description="A form for each operation under sys/. Nothing is sent until you submit it.">
      <Async query={useEndpoints("sys")}>
        {(endpoints) => <Operations mount="sys" endpoints={endpoints} to="/system" query={{}} />}
      </Async>
    </Page>
  );
}
