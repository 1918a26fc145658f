import "./entry.css";
import type { ComponentChildren } from "preact";
import { Link } from "../../app/router";
import { Brand, ThemeButton } from "../../app/Shell";
import { seal } from "../../app/seal";
import { Card, useTitle } from "../../components";
import { useStore } from "../../lib/store";

interface EntryPageProps {
  title: string;
  description?: ComponentChildren;
  wide?: boolean;
  children: ComponentChildren;
}

/** The frame of the screens that come before a login. */
export function EntryPage({ title, description, wide, children }: EntryPageProps) {
  const { status } = useStore(seal);
  useTitle(title);
  return (
    <main class={wide ? "entry wide" : "entry"}>
      <div class="row spread">
        <Brand />
        <ThemeButton />
      </div>
      <Card>
        <div class="page-header">
          <h1>{title}</h1>
          {description && <p class="muted">{description}</p>}
        </div>
        {children}
      </Card>
      {status && !wide && (
        <div class="row entry-footer">
          <span class="muted">Served by {status.node_id}</span>
          <Link to="/cluster">Cluster status</Link>
          {!status.sealed && <Link to="/share/unwrap">Open a shared secret</Link>}
        </div>
      )}
    </main>
  );
}
