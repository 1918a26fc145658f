import "./secrets.css";
import "./editor.css";
import { FolderKey, History, Send } from "lucide";
import type { Section } from "../../app/section";
import { Browser } from "./Browser";
import { Mounts } from "./Mounts";
import { Restore } from "./Restore";
import { Share, Unwrap } from "./Share";

export const secretSections: Section[] = [
  {
    title: "Secrets",
    icon: FolderKey,
    group: "Secrets",
    path: "/secrets",
    routes: [
      { pattern: "/secrets", component: Mounts },
      { pattern: "/secrets/*path", component: Browser, keepMounted: true },
    ],
  },
  {
    title: "Restore",
    icon: History,
    group: "Secrets",
    path: "/restore",
    routes: [{ pattern: "/restore", component: Restore }],
  },
  {
    title: "Share",
    icon: Send,
    group: "Secrets",
    path: "/share",
    pages: [{ title: "Open a shared secret", icon: Send, path: "/share/unwrap", keywords: "unwrap" }],
    routes: [
      { pattern: "/share", component: Share },
      { pattern: "/share/unwrap", component: Unwrap, public: true },
    ],
  },
];
