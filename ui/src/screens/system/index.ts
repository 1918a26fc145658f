/** The sections for the parts of `sys/`. */
import { Gauge, HardDrive, RectangleEllipsis, RotateCcwKey, Terminal } from "lucide";
import type { Section } from "../../app/section";
import { AuditDevices } from "./AuditDevices";
import { PasswordPolicies, Quotas, SystemApi } from "./GeneratedScreens";
import { Rekey } from "./Rekey";

export const systemSections: Section[] = [
  {
    title: "Password policies",
    icon: RectangleEllipsis,
    group: "Access",
    path: "/password-policies",
    needs: ["sys/policies/password/"],
    routes: [{ pattern: "/password-policies", component: PasswordPolicies }],
  },
  {
    title: "Audit devices",
    icon: HardDrive,
    group: "Operations",
    path: "/audit-devices",
    needs: ["sys/audit/"],
    routes: [{ pattern: "/audit-devices", component: AuditDevices }],
  },
  {
    title: "Quotas",
    icon: Gauge,
    group: "Operations",
    path: "/quotas",
    needs: ["sys/quotas/"],
    routes: [{ pattern: "/quotas", component: Quotas }],
  },
  {
    title: "Rekey",
    icon: RotateCcwKey,
    group: "Operations",
    path: "/rekey",
    needs: ["sys/rekey/"],
    routes: [{ pattern: "/rekey", component: Rekey, public: true, outlivesSession: true }],
  },
  {
    title: "System API",
    icon: Terminal,
    group: "Operations",
    path: "/system",
    routes: [{ pattern: "/system", component: SystemApi }],
  },
];
