/** The sections for engines, access and operations. */
import "./screens.css";
import "./audit/audit.css";
import "./cluster/cluster.css";
import "./policies/policies.css";
import {
  Archive,
  BellRing,
  Blocks,
  FileBadge,
  Fingerprint,
  Gauge,
  KeyRound,
  KeySquare,
  Network,
  ScrollText,
  ShieldCheck,
  Stamp,
  Ticket,
  Timer,
  Users,
  Webhook,
} from "lucide";
import type { Route } from "../app/router";
import type { Section } from "../app/section";
import { AccessReview } from "./audit/AccessReview";
import { AuditLog } from "./audit/AuditLog";
import { TokenInvestigation } from "./audit/TokenInvestigation";
import { Certificates } from "./certificates/Certificates";
import { Attention } from "./cluster/Attention";
import { Capacity } from "./cluster/Capacity";
import { Overview } from "./cluster/Overview";
import { Replication } from "./cluster/Replication";
import { Snapshots } from "./cluster/Snapshots";
import { Credentials } from "./credentials/Credentials";
import { PrincipalList, PrincipalPage } from "./identity/Identity";
import { RemovalPage } from "./identity/RemovalPage";
import { Leases } from "./leases/Leases";
import { MountList } from "./mounts/MountList";
import { MountPage } from "./mounts/MountPage";
import { KINDS, type MountKind } from "./mounts/mounts";
import { Notifications } from "./notifications/Notifications";
import { Approvals } from "./policies/Approvals";
import { PolicyList } from "./policies/PolicyList";
import { NewPolicy, PolicyPage } from "./policies/PolicyPage";
import { WhoHasAccess } from "./policies/WhoHasAccess";
import { WhyDenied } from "./policies/WhyDenied";
import { Tokens } from "./tokens/Tokens";
import { Transit } from "./transit/Transit";

function mountRoutes(kind: MountKind): Route[] {
  const { screen } = KINDS[kind];
  return [
    { pattern: screen, component: () => <MountList kind={kind} /> },
    {
      pattern: `${screen}/*name`,
      component: ({ params: { name = "" } }) => <MountPage kind={kind} name={name.replace(/\/$/, "")} />,
    },
  ];
}

const single = (path: string, component: Route["component"]) => ({ path, routes: [{ pattern: path, component }] });

export const adminSections: Section[] = [
  { title: "Credentials", icon: KeySquare, group: "Secrets", ...single("/credentials", Credentials) },
  { title: "Certificates", icon: FileBadge, group: "Secrets", ...single("/certificates", Certificates) },
  { title: "Transit keys", icon: KeyRound, group: "Secrets", ...single("/transit", Transit) },
  { title: "Engines", icon: Blocks, group: "Secrets", path: "/engines", routes: mountRoutes("secret") },
  {
    title: "Policies",
    icon: ShieldCheck,
    group: "Access",
    path: "/policies",
    needs: ["sys/policies/acl", "sys/why-denied", "sys/access-analysis/path"],
    pages: [
      { title: "Why denied", icon: ShieldCheck, path: "/policies/why-denied" },
      { title: "Who has access", icon: ShieldCheck, path: "/policies/who" },
    ],
    routes: [
      { pattern: "/policies", component: PolicyList },
      { pattern: "/policies/new", component: NewPolicy },
      { pattern: "/policies/why-denied", component: WhyDenied },
      { pattern: "/policies/who", component: WhoHasAccess },
      { pattern: "/policies/view/*name", component: PolicyPage },
    ],
  },
  {
    title: "Approvals",
    icon: Stamp,
    group: "Access",
    ...single("/approvals", Approvals),
  },
  {
    title: "Auth methods",
    icon: Fingerprint,
    group: "Access",
    path: "/auth-methods",
    keywords: "users, logins, single sign-on, SSO",
    routes: mountRoutes("auth"),
  },
  {
    title: "Identity",
    icon: Users,
    group: "Access",
    path: "/identity",
    pages: [
      { title: "Entities", icon: Users, path: "/identity/entities", keywords: "users" },
      { title: "Groups", icon: Users, path: "/identity/groups", keywords: "teams" },
    ],
    // The default policy reads the token's own entity, so this asks for a rule that covers any ID.
    needs: ["identity/entity/id/*", "identity/group/"],
    routes: [
      { pattern: "/identity", component: () => <PrincipalList kind="entity" /> },
      { pattern: "/identity/entities", component: () => <PrincipalList kind="entity" /> },
      { pattern: "/identity/groups", component: () => <PrincipalList kind="group" /> },
      {
        pattern: "/identity/entities/:id",
        component: ({ params: { id = "" } }) => <PrincipalPage kind="entity" id={id} />,
      },
      {
        pattern: "/identity/entities/:id/removal",
        component: ({ params: { id = "" } }) => <RemovalPage key={id} id={id} />,
      },
      {
        pattern: "/identity/groups/:id",
        component: ({ params: { id = "" } }) => <PrincipalPage kind="group" id={id} />,
      },
    ],
  },
  {
    title: "Tokens",
    icon: Ticket,
    group: "Access",
    needs: ["auth/token/accessors", "auth/token/create", "auth/token/lookup-accessor"],
    ...single("/tokens", Tokens),
  },
  { title: "Leases", icon: Timer, group: "Access", needs: ["sys/leases/lookup/"], ...single("/leases", Leases) },
  {
    title: "Audit",
    icon: ScrollText,
    group: "Operations",
    path: "/audit",
    needs: ["sys/audit-search", "sys/access-analysis/token"],
    pages: [
      { title: "Investigate a token", icon: ScrollText, path: "/audit/token" },
      { title: "Access review", icon: ScrollText, path: "/audit/review", keywords: "report, unused, stale" },
    ],
    routes: [
      { pattern: "/audit", component: AuditLog },
      { pattern: "/audit/token", component: TokenInvestigation },
      { pattern: "/audit/review", component: AccessReview },
    ],
  },
  {
    title: "Cluster",
    icon: Network,
    group: "Operations",
    path: "/cluster",
    keywords: "members, nodes, leader",
    pages: [
      { title: "Replication", icon: Network, path: "/cluster/replication", keywords: "disaster recovery, failover" },
      { title: "Snapshots", icon: Archive, path: "/cluster/snapshots", keywords: "backups, back up, restore" },
    ],
    routes: [
      { pattern: "/cluster", component: Overview, public: true },
      { pattern: "/cluster/replication", component: Replication, public: true },
      { pattern: "/cluster/snapshots", component: Snapshots },
    ],
  },
  {
    title: "Attention",
    icon: BellRing,
    group: "Operations",
    needs: ["sys/attention"],
    ...single("/attention", Attention),
  },
  {
    title: "Notifications",
    icon: Webhook,
    group: "Operations",
    keywords: "webhooks, subscriptions, Slack",
    needs: ["sys/notifications/"],
    ...single("/notifications", Notifications),
  },
  {
    title: "Capacity",
    icon: Gauge,
    group: "Operations",
    needs: ["sys/capacity", "sys/destinations"],
    ...single("/capacity", Capacity),
  },
];
