/** What a screen shows instead of its data: loading, empty, denied and failed. */
import { CloudOff, type IconNode, Inbox, SearchX, ShieldX, TriangleAlert } from "lucide";
import type { ComponentChildren } from "preact";
import { ApiError, hasStatus, isDenied, isNotFound, messageOf } from "../api/client";
import type { QueryState } from "../api/query";
import { Button } from "./Button";
import { Alert } from "./Display";
import { Icon } from "./Icon";

export function Loading({ label = "Loading" }: { label?: string }) {
  return (
    <div class="skeleton" role="status" aria-busy="true">
      <span class="visually-hidden">{label}</span>
      <i />
      <i />
      <i />
    </div>
  );
}

interface EmptyProps {
  title: string;
  icon?: IconNode;
  children?: ComponentChildren;
  action?: ComponentChildren;
}

export function Empty({ title, icon = Inbox, children, action }: EmptyProps) {
  return (
    <div class="state">
      <span class="state-icon">
        <Icon icon={icon} />
      </span>
      <p class="state-title">{title}</p>
      {children && <div class="state-text">{children}</div>}
      {action && <div class="row">{action}</div>}
    </div>
  );
}

export function Denied({ error }: { error: unknown }) {
  return (
    <Empty icon={ShieldX} title="You do not have access">
      {error instanceof ApiError && error.path && (
        <p>
          The request for <code>{error.path}</code> was denied.
        </p>
      )}
      <p>{messageOf(error)}</p>
    </Empty>
  );
}

export function ErrorState({ error, retry }: { error: unknown; retry?: () => void }) {
  if (isDenied(error)) return <Denied error={error} />;
  const [icon, title] = isNotFound(error)
    ? [SearchX, "Not found"]
    : hasStatus(error, 0)
      ? [CloudOff, "The node is unreachable"]
      : [TriangleAlert, "The request failed"];
  return (
    <div role="alert">
      <Empty icon={icon} title={title} action={retry && <Button onClick={retry}>Try again</Button>}>
        {messageOf(error)}
      </Empty>
    </div>
  );
}

/** Render a query's data, or its loading, denied or error state. Data whose reload failed is marked as outdated. */
export function Async<T>({ query, children }: { query: QueryState<T>; children: (data: T) => ComponentChildren }) {
  const { data, error } = query;
  if (error && (data === undefined || isDenied(error) || isNotFound(error))) {
    return <ErrorState error={error} retry={query.reload} />;
  }
  if (data === undefined) return <Loading />;
  return (
    <>
      {error ? (
        <Alert tone="warning" title="This information may be outdated">
          {messageOf(error)}
        </Alert>
      ) : null}
      {children(data)}
    </>
  );
}
