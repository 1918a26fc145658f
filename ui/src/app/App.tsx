/** Selects what to show: initialization, unsealing, the login or a screen. */
import { LogIn, SearchX } from "lucide";
import { useLayoutEffect, useRef } from "preact/hooks";
import { grantsAnythingUnder, readGrants } from "../api/access";
import { useQuery } from "../api/query";
import { Alert, Card, Empty, ErrorState, LinkButton, Loading, Page, Toasts } from "../components";
import { useStore } from "../lib/store";
import { EntryPage } from "../screens/entry/EntryPage";
import { Initialize, newKeys, SaveKeys } from "../screens/entry/Initialize";
import { Login } from "../screens/entry/Login";
import { Unseal } from "../screens/entry/Unseal";
import { AccountButton } from "./Account";
import { ChallengeDialog } from "./ChallengeDialog";
import { keptDraft } from "./keptDraft";
import { expiryWarning, idleWarning, startSession } from "./lifecycle";
import { NamespaceButton } from "./Namespaces";
import { PaletteButton } from "./Palette";
import { currentNamespace, hasUnsavedChanges, href, matchRoute, navigate, useLocation } from "./router";
import { Shell } from "./Shell";
import { RestoredResult } from "./ShownOnce";
import { seal } from "./seal";
import { sections } from "./sections";
import { useSession } from "./session";

const HOME = "/secrets";
const routes = sections.flatMap((section) => section.routes);

export function App() {
  return (
    <>
      <Gate />
      <Toasts />
    </>
  );
}

function Gate() {
  const { status, error } = useStore(seal);
  const keys = useStore(newKeys);
  const session = useSession();
  const route = matchRoute(routes, useLocation().path)?.route;
  // A new key discards everything that the previous session displayed.
  const workspaceKey = useRef(session?.token);
  if (!route?.outlivesSession) workspaceKey.current = session?.token;
  const awaitsLogin = useStore(keptDraft)?.noun === "result" && !route?.outlivesSession;
  const isPublic = route?.public && !awaitsLogin;

  if (keys) return <SaveKeys keys={keys} />;
  // A node that seals itself must not discard a draft.
  if (!isPublic && !(session && hasUnsavedChanges())) {
    if (!status) return <EntryPage title="Connecting">{error ? <ErrorState error={error} /> : <Loading />}</EntryPage>;
    if (!status.initialized) return <Initialize status={status} />;
    if (status.sealed) return <Unseal status={status} />;
    if (!session) return <Login onLogin={startSession} />;
  }
  return <Workspace key={workspaceKey.current} />;
}

function Workspace() {
  const { path } = useLocation();
  const session = useSession();
  const sealed = useStore(seal).status?.sealed;
  const namespace = currentNamespace();
  const usable = session && !sealed;
  const grants = useQuery(async (signal) => (usable ? readGrants(signal) : undefined), [namespace, !usable]).data;
  const offered = sections.filter(({ needs, routes, path }) =>
    usable
      ? !needs || (grants && needs.some((prefix) => grantsAnythingUnder(grants, prefix)))
      : matchRoute(routes, path)?.route.public,
  );

  const atHome = path === "/" || path === "/login" || path.startsWith("/vault/");
  useLayoutEffect(() => {
    if (atHome) navigate(href(HOME), { replace: true });
  }, [atHome]);

  const match = matchRoute(routes, path);
  return (
    <Shell
      sections={offered}
      start={
        usable && (
          <>
            <NamespaceButton />
            <PaletteButton sections={offered} />
          </>
        )
      }
      end={
        session ? (
          <AccountButton />
        ) : (
          <LinkButton to="/" icon={LogIn}>
            {sealed ? "Unseal" : "Log in"}
          </LinkButton>
        )
      }
    >
      <Banners />
      {match ? (
        <match.route.component
          key={`${namespace} ${match.route.keepMounted ? match.route.pattern : path}`}
          params={match.params}
        />
      ) : (
        !atHome && (
          <Page title="Page not found">
            <Card>
              <Empty
                icon={SearchX}
                title="No page has this address"
                action={<LinkButton to={HOME}>Go to secrets</LinkButton>}
              />
            </Card>
          </Page>
        )
      )}
      {session && <RestoredResult key={session.token} />}
      <ChallengeDialog key={`${namespace} ${session?.token}`} />
    </Shell>
  );
}

function Banners() {
  const { status, error } = useStore(seal);
  const idle = useStore(idleWarning);
  const expiring = useStore(expiryWarning);
  return (
    <div class="banners stack">
      {status?.drill && (
        <Alert tone="warning" title="This cluster is in a drill">
          It is a copy of production and changes no external system. What you write here does not reach production.
        </Alert>
      )}
      {expiring && <Alert tone="warning">Your token expires in less than a minute. Save your changes now.</Alert>}
      {idle && (
        <Alert tone="warning">You will be logged out in a minute. Press a key or click to stay logged in.</Alert>
      )}
      {error ? (
        <Alert tone="warning">The node is not responding. This page keeps trying to reconnect.</Alert>
      ) : (
        status?.sealed &&
        hasUnsavedChanges() && (
          <Alert tone="warning">
            This node is sealed. Your changes stay on this page; save them once the node is unsealed.
          </Alert>
        )
      )}
      {useSession()?.limitedUses && (
        <Alert>Your token has a use limit, and every page that you open consumes uses.</Alert>
      )}
    </div>
  );
}
