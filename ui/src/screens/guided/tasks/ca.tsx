import { Download, FileBadge } from "lucide";
import { api } from "../../../api/client";
import { currentNamespace, encodePath } from "../../../app/router";
import { Button } from "../../../components";
import { download } from "../../../lib/download";
import { type Caller, expectRejection, TEST_TOKEN, temporaryName, withPolicy } from "../checks";
import { DNS_NAME, HTTP_URL, MOUNT_PATH, optionsOf, type Values } from "../inputs";
import { type Fields, type Mounts, Output, type Probe, type Step, type Task } from "../plan";
import { engineStep, ignoreNotFound, policyStep, readProbe } from "../steps";

type Name = "name" | "domain" | "years" | "days" | "key" | "url" | "mount" | "root";

const DAY_S = 86_400;
const ROLE = "server";

const keyOf = ({ key }: Values<Name>) => ({ key_type: key, key_bits: key === "ec" ? 256 : 3072 });

/** Return a step's request, and the Terraform resource that has the same arguments. */
function pkiWrite(mount: string, path: string, resource: string, body: Fields, fromPath: Fields = {}) {
  const terraform = {
    type: `vault_pki_secret_backend_${resource}`,
    arguments: { backend: mount, ...fromPath, ...body },
  };
  return { path: `${mount}/${path}`, body, terraform };
}

/** The maximum TTL and the URLs must be set before a mount signs anything: certificates cannot be corrected later. */
function mountSteps(id: "root" | "issuing", mount: string, max_lease_ttl: number, url: string, mounts: Mounts): Step[] {
  const enabled = mounts.secret.some(({ name }) => name === mount);
  const config = { max_lease_ttl };
  const tune: Step = {
    id: `${id}_ttl`,
    title: `Set the maximum TTL of the ${id} engine`,
    path: `sys/mounts/${mount}/tune`,
    body: config,
    probe: readProbe("sys/mounts", (table) => {
      const current = (table[`${mount}/`] as { config: typeof config } | undefined)?.config.max_lease_ttl;
      return current ? { max_lease_ttl: Math.min(current, max_lease_ttl) } : undefined; // a higher limit suffices
    }),
  };
  const base = `${url.replace(/\/+$/, "")}/v1/${encodePath([currentNamespace(), mount].filter(Boolean).join("/"))}`;
  const urls = {
    issuing_certificates: [`${base}/ca`],
    crl_distribution_points: [`${base}/crl`],
    ocsp_servers: [`${base}/ocsp`],
  };
  return [
    engineStep(`${id}_engine`, `Enable a PKI engine for the ${id} CA`, mount, {
      type: "pki",
      config: enabled ? undefined : config,
    }),
    ...(enabled ? [tune] : []),
    {
      id: `${id}_urls`,
      title: `Set the CRL and OCSP URLs of the ${id} CA`,
      ...pkiWrite(mount, "config/urls", "config_urls", urls),
      probe: readProbe(`${mount}/config/urls`, (found) =>
        Object.keys(urls).some((name) => String(found[name] ?? "")) ? found : undefined,
      ),
    },
  ];
}

/** Finds a mount's CA, and describes it from the records of the root mount. That also proves who signed it. */
function issuerProbe(mount: string, root: string): Probe {
  type Issuer = { serial_number: string; is_default: boolean };
  type Certificate = { common_name: string; not_before: string; not_after: string };
  return {
    needs: [[`${root}/certs/detailed/`, "list"]],
    async find() {
      const issuers = await api.list<Issuer>(`${mount}/issuers`).catch(ignoreNotFound);
      if (!issuers?.keys.length) return undefined;
      const serial = Object.values(issuers.key_info ?? {}).find((issuer) => issuer.is_default)?.serial_number ?? "";
      const signed = await api.list<Certificate>(`${root}/certs/detailed`).catch(ignoreNotFound);
      const found = signed?.key_info?.[serial];
      const hours = found && Math.round((Date.parse(found.not_after) - Date.parse(found.not_before)) / 3_600_000);
      return {
        common_name: found?.common_name ?? `a CA that ${root}/ did not sign`,
        ttl: found ? `${hours}h` : "unknown",
      };
    },
  };
}

/** Lists first, because in Vault mode the read of a missing key fails with status 500. */
function keyProbe(mount: string, name: string): Probe {
  const key = readProbe(`${mount}/key/${name}`);
  return {
    needs: [[`${mount}/keys/`, "list"], ...key.needs],
    async find() {
      const keys = await api.list(`${mount}/keys`).catch(ignoreNotFound);
      return Object.values(keys?.key_info ?? {}).some(({ key_name }) => key_name === name) ? key.find() : undefined;
    },
  };
}

/** The key is a step of its own, so that repeating the other three after an interruption leaves no unused key. */
function issuingSteps(values: Values<Name>, hours: number): Step[] {
  const { mount, root } = values;
  const subject = { common_name: `${values.name} Issuing CA`, exclude_cn_from_sans: true };
  const ttl = `${hours}h`;
  const installed = { probe: issuerProbe(mount, root), expected: { common_name: subject.common_name, ttl } };
  const key: Step = {
    id: "key",
    title: "Generate the key of the issuing CA",
    ...pkiWrite(
      mount,
      "keys/generate/internal",
      "key",
      { key_name: "issuing", ...keyOf(values) },
      { type: "internal" },
    ),
    probe: keyProbe(mount, "issuing"),
    expected: { key_type: values.key },
  };
  const csr: Step = {
    id: "request",
    title: "Request a certificate for the issuing CA",
    ...pkiWrite(
      mount,
      "intermediate/generate/existing",
      "intermediate_cert_request",
      { ...subject, key_ref: "issuing" },
      { type: "existing" },
    ),
    ...installed,
    output: "csr",
  };
  const signed: Step = {
    id: "signed",
    title: "Sign it with the root CA",
    ...pkiWrite(root, "root/sign-intermediate", "root_sign_intermediate", {
      ...subject,
      ttl,
      max_path_length: 0,
      csr: new Output(csr),
    }),
    ...installed,
    output: "certificate",
  };
  const install: Step = {
    id: "issuing",
    title: "Install the issuing CA",
    ...pkiWrite(mount, "intermediate/set-signed", "intermediate_set_signed", { certificate: new Output(signed) }),
    ...installed,
  };
  return [key, csr, signed, install];
}

async function* checkIssuing({ mount, domain, days }: Values<Name>, caller: Caller, operator: Caller) {
  const issue = (common_name: string) => api.write(`${mount}/issue/${ROLE}`, { common_name }, caller);
  const { serial_number, expiration } = await issue(`guided-check.${domain}`);
  try {
    const validDays = Math.round((Number(expiration) - Date.now() / 1000) / DAY_S);
    if (validDays !== Number(days)) {
      throw new Error(
        `The test certificate is valid for ${validDays} days instead of ${days}. Check the engine's maximum TTL.`,
      );
    }
    yield `A token with the policy received a ${days}-day certificate for guided-check.${domain}.`;
    await expectRejection(
      issue(`${temporaryName()}.invalid`),
      400,
      `The role ${ROLE} also issues certificates for other domains. Restrict it.`,
    );
    yield "A name in another domain was rejected.";
  } finally {
    await api.write(`${mount}/revoke`, { serial_number }, operator);
  }
  await api.read(`${mount}/cert/crl`, { ...caller, token: "" });
  yield "The test certificate was revoked, and the node serves the CRL without a token.";
}

export const ca: Task<Name> = {
  id: "ca",
  title: "Set up a CA",
  description: "Create a root certificate authority, an issuing CA, and a role for TLS certificates.",
  icon: FileBadge,

  inputs: ({ mount = "pki" }) => [
    {
      name: "name",
      label: "CA name",
      format: [/^.{1,53}$/, "Use up to 53 characters."],
      hint: "For example, “Acme” creates “Acme Root CA” and “Acme Issuing CA”.",
    },
    { name: "domain", label: "Domain", format: DNS_NAME, hint: "Certificates are limited to it and its subdomains." },
    {
      name: "years",
      label: "Root lifetime in years",
      initial: "10",
      format: [/^([1-9]|[12]\d|30)$/, "Enter a number from 1 to 30."],
      hint: "The issuing CA is valid for half as long.",
    },
    {
      name: "days",
      label: "Certificate lifetime in days",
      initial: "30",
      format: [/^[1-9]\d{0,3}$/, "Enter a number of days."],
    },
    { name: "key", label: "Key type", options: optionsOf({ ec: "ECDSA P-256", rsa: "RSA 3072" }) },
    {
      name: "url",
      label: "Cluster URL",
      initial: location.origin,
      format: HTTP_URL,
      hint: "Certificates tell clients to fetch CRLs here. Use an address that will last.",
    },
    { name: "mount", label: "Issuing engine path", initial: "pki", format: MOUNT_PATH },
    { name: "root", label: "Root engine path", initial: `${mount.trim()}-root`, format: MOUNT_PATH },
  ],

  plan(values, mounts) {
    const { mount, root, domain, url } = values;
    const hours = Math.ceil(Number(values.years) * 365.25) * 24;
    const ttl = Number(values.days) * DAY_S;
    if (`${mount}/`.startsWith(`${root}/`) || root.startsWith(`${mount}/`))
      throw new Error("The two engine paths overlap. Change one of them.");
    if (ttl > (hours / 4) * 3600) {
      throw new Error(
        "Certificates would soon outlive the issuing CA. Choose at most a quarter of the root's lifetime.",
      );
    }
    const policy = `${mount.toLowerCase().replaceAll("/", "-")}-issue`;
    const subject = { common_name: `${values.name} Root CA`, ttl: `${hours}h` };
    const role = {
      allowed_domains: [domain],
      allow_bare_domains: true,
      allow_subdomains: true,
      allow_localhost: false,
      allow_ip_sans: false,
      ...keyOf(values),
      ttl,
      max_ttl: ttl,
    };
    const downloadRoot = async () => download("root-ca.pem", `${(await api.read(`${root}/cert/ca`)).certificate}\n`);
    return {
      name: `ca_${mount}`,
      steps: [
        ...mountSteps("root", root, hours * 3600, url, mounts),
        {
          id: "root",
          title: "Generate the root CA",
          ...pkiWrite(
            root,
            "root/generate/internal",
            "root_cert",
            { ...subject, exclude_cn_from_sans: true, ...keyOf(values) },
            { type: "internal" },
          ),
          probe: issuerProbe(root, root),
          expected: subject,
        },
        ...mountSteps("issuing", mount, ttl, url, mounts),
        ...issuingSteps(values, hours / 2),
        { id: "role", title: "Create the role", ...pkiWrite(mount, `roles/${ROLE}`, "role", role, { name: ROLE }) },
        policyStep(policy, [
          [`${mount}/issue/${ROLE}`, "update"],
          [`${mount}/sign/${ROLE}`, "update"],
        ]),
      ],
      check: {
        description: "Issues a test certificate with the new policy, and revokes it.",
        needs: [TEST_TOKEN, [`${mount}/revoke`, "update"]],
        run: () => withPolicy(policy, (caller, operator) => checkIssuing(values, caller, operator)),
      },
      next: {
        text: `Add the root certificate to your clients' trust stores, and give the policy ${policy} to your servers.`,
        command: `holdfast write ${mount}/issue/${ROLE} common_name=www.${domain}`,
        link: { label: "Open the certificates", to: "/certificates", query: { mount } },
        action: () => (
          <Button icon={Download} onClick={downloadRoot}>
            Download the root certificate
          </Button>
        ),
      },
    };
  },
};
