import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { href, Link, type Query } from "../app/router";

export interface Crumb {
  label: string;
  to: string;
  query?: Query;
}

interface PageProps {
  title: string;
  description?: ComponentChildren;
  /** The pages above this one. */
  crumbs?: Crumb[];
  /** Shown beside the title. */
  badges?: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function useTitle(title: string): void {
  useEffect(() => {
    document.title = `${title} · Holdfast`;
  }, [title]);
}

/** A screen: its heading, and its children stacked with even spacing. */
export function Page({ title, description, crumbs, badges, actions, children }: PageProps) {
  useTitle(title);
  return (
    <div class="page stack">
      <div class="page-header">
        {crumbs && crumbs.length > 0 && (
          <nav class="crumbs" aria-label="Breadcrumb">
            {crumbs.map(({ label, to, query }) => (
              <Link key={href(to, query)} to={to} query={query}>
                {label}
              </Link>
            ))}
          </nav>
        )}
        <div class="row spread">
          <div class="row">
            <h1>{title}</h1>
            {badges}
          </div>
          {actions && <div class="row">{actions}</div>}
        </div>
        {description && <p class="muted">{description}</p>}
      </div>
      {children}
    </div>
  );
}

interface CardProps {
  title?: string;
  description?: ComponentChildren;
  actions?: ComponentChildren;
  /** Removes the padding, for a table. */
  flush?: boolean;
  children?: ComponentChildren;
}

export function Card({ title, description, actions, flush, children }: CardProps) {
  return (
    <section class="card">
      {(title || actions) && (
        <div class="card-header row spread">
          <div>
            {title && <h2>{title}</h2>}
            {description && <p class="muted">{description}</p>}
          </div>
          {actions && <div class="row">{actions}</div>}
        </div>
      )}
      <div class={flush ? "card-flush" : "card-body stack"}>{children}</div>
    </section>
  );
}

/** Links to the views of a screen. `current` is the label of the open view. */
export function Tabs({ tabs, current }: { tabs: Crumb[]; current: string }) {
  return (
    <nav class="tabs" aria-label="Views">
      {tabs.map(({ label, to, query }) => (
        <Link key={label} to={to} query={query} aria-current={label === current ? "page" : undefined}>
          {label}
        </Link>
      ))}
    </nav>
  );
}
