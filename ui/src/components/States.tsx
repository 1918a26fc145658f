/** What a screen shows instead of its data: loading, empty, denied and failed. */
import { CloudOff, type IconNode, Inbox, SearchX, ShieldX, Stamp, TriangleAlert } from "lucide";
import type { ComponentChildren } from "preact";
import { ApiError, ApprovalRequired, hasStatus, isDenied, isNotFound, messageOf } from "../api/client";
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

export function Denied({ error, title, advice }: { error: unknown; title?: string; advice?: string }) {
  return (
    <Empty icon={ShieldX} title={title ?? "You do not have access"}>
      {error instanceof ApiError && error.path && (
        <p>
          The request {error.capability ? `to ${error.capability}` : "for"} <code>{error.path}</code> was denied.
        </p>
      )}
      <p>{messageOf(error)}</p>
      {advice && <p>{advice}</p>}
    </Empty>
  );
}

export function ErrorState({ error, retry }: { error: unknown; retry?: () => void }) {
  if (error instanceof ApprovalRequired) {
    const action = retry && <Button onClick={() => error.obtain().then(retry)}>Request approval</Button>;
    return (
      <Empty icon={Stamp} title="This page needs approval" action={action}>
        Other people must approve your request for <code>{error.path}</code>.
      </Empty>
    );
  }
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

interface AsyncProps<T> {
  query: QueryState<T>;
  /** Replaces the general denial on a screen whose actions work without the data. */
  denied?: { title: string; advice: string };
  children: (data: T) => ComponentChildren;
}

/** Render a query's data, or its loading, denied or error state. Data whose reload failed is marked as outdated. */
export function Async<T>({ query, denied, children }: AsyncProps<T>) {
  const { data, error } = query;
  if (denied && isDenied(error) && !(error instanceof ApprovalRequired)) return <Denied error={error} {...denied} />;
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
