/** Notification subscriptions. The query parameters `view`, `item` and `action` select what is shown. */
import { Plus, Webhook } from "lucide";
import { useState } from "preact/hooks";
import { api, isDenied, isNotFound } from "../../api/client";
import { useQuery } from "../../api/query";
import { Link, useLocation } from "../../app/router";
import { ShownOnce } from "../../app/ShownOnce";
import {
  AllowedUnder,
  Async,
  Badge,
  Button,
  Card,
  Dialog,
  Empty,
  LinkButton,
  MaskedValue,
  OpenByName,
  Page,
  Table,
  Tabs,
  Time,
} from "../../components";
import { Destinations } from "./Destinations";
import { SubscriptionForm } from "./SubscriptionForm";
import { DEFAULT_TYPES, Patterns, StateBadge, SubscriptionView } from "./SubscriptionView";
import { open, SUBSCRIPTIONS, type Subscription } from "./subscriptions";

const SCREEN = "/notifications";
const TABS = [
  { label: "Subscriptions", to: SCREEN },
  { label: "Destinations", to: SCREEN, query: { view: "destinations" } },
];

export function Notifications() {
  const { query } = useLocation();
  const item = query.get("item");
  const action = query.get("action");
  const atDestinations = query.get("view") === "destinations";
  const atList = !atDestinations && !item && action !== "create";
  const [secret, setSecret] = useState<string>();
  return (
    <Page
      title="Notifications"
      description="Tell an HTTPS endpoint when a secret changes, or something needs attention. A message never contains a value."
      actions={
        atList && (
          <AllowedUnder path={`${SUBSCRIPTIONS}/`}>
            <LinkButton variant="primary" icon={Plus} to={SCREEN} query={{ action: "create" }}>
              New subscription
            </LinkButton>
          </AllowedUnder>
        )
      }
    >
      <Tabs tabs={TABS} current={atDestinations ? "Destinations" : "Subscriptions"} />
      {atList ? (
        <SubscriptionList />
      ) : atDestinations ? (
        <Destinations />
      ) : item ? (
        <SubscriptionView key={`${item} ${action}`} name={item} editing={action === "edit"} onSecret={setSecret} />
      ) : (
        <SubscriptionForm onSecret={setSecret} />
      )}
      {secret && (
        <Dialog title="Signing secret" onClose={() => setSecret(undefined)}>
          <ShownOnce>
            <p>The receiver verifies messages with this secret. It cannot be shown again.</p>
            <MaskedValue label="signing secret" value={secret} />
          </ShownOnce>
          <div class="row">
            <Button variant="primary" onClick={() => setSecret(undefined)}>
              I have saved it
            </Button>
          </div>
        </Dialog>
      )}
    </Page>
  );
}

async function listSubscriptions(signal: AbortSignal): Promise<Subscription[]> {
  try {
    const { keys, key_info = {} } = await api.list<Subscription>(SUBSCRIPTIONS, { signal });
    return keys.flatMap((name) => key_info[name] ?? []);
  } catch (error) {
    if (isNotFound(error)) return [];
    throw error;
  }
}

function SubscriptionList() {
  const query = useQuery(listSubscriptions, []);
  return (
    <Card flush>
      <Async query={query}>
        {(rows) => (
          <Table
            label="Subscriptions"
            rows={rows}
            rowKey={({ name }) => name}
            empty={
              <Empty icon={Webhook} title="No subscriptions yet">
                Allow the receiver's host under Destinations, and then create a subscription.
              </Empty>
            }
            columns={[
              {
                header: "Name",
                cell: ({ name }) => (
                  <Link to={SCREEN} query={{ item: name }}>
                    {name}
                  </Link>
                ),
              },
              {
                header: "State",
                cell: ({ state, warnings }) => (
                  <>
                    <StateBadge state={state} /> {warnings.length > 0 && <Badge tone="warning">warnings</Badge>}
                  </>
                ),
              },
              { header: "Host", secondary: true, cell: ({ host }) => host },
              {
                header: "Types",
                secondary: true,
                cell: ({ types }) => <Patterns patterns={types} ifEmpty={DEFAULT_TYPES} />,
              },
              { header: "Paths", secondary: true, cell: ({ paths }) => <Patterns patterns={paths} /> },
              { header: "Last delivery", secondary: true, cell: (row) => <Time value={row.last_delivery_time} /> },
              { header: "Waiting", numeric: true, cell: ({ waiting }) => waiting.toLocaleString("en") },
            ]}
          />
        )}
      </Async>
      {isDenied(query.error) && <OpenByName onOpen={open} />}
    </Card>
  );
}
