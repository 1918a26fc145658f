import { Smartphone } from "lucide";
import { api, isDenied, isNotFound, request } from "../../../api/client";
import { currentNamespace, href, navigate } from "../../../app/router";
import { session } from "../../../app/session";
import { ConfirmButton, toast } from "../../../components";
import type { LoginResponse } from "../../entry/Mfa";
import type { Mount } from "../../mounts/mounts";
import { revokeToken } from "../checks";
import { type Check, Output, type Step, type Task } from "../plan";
import { readProbe } from "../steps";
import { enrollmentGate, TOTP } from "./Enrollment";

const PASSWORD_METHODS = ["userpass", "ldap", "radius"];

/** Return the ID of the operator's entity if the operator logs in with this auth method. */
async function findAffectedEntity({ name, accessor }: Mount): Promise<string | undefined> {
  const { namespace } = session.value ?? {};
  const token = await api.read<{ entity_id: string; path: string }>("auth/token/lookup-self", { namespace });
  if (!token.entity_id) return undefined;
  const affected = await api
    .read<{ aliases: { mount_accessor: string }[] | null }>(`identity/entity/id/${token.entity_id}`, { namespace })
    .then(
      ({ aliases }) => aliases?.some((alias) => alias.mount_accessor === accessor),
      (error) => {
        if (isNotFound(error)) return false; // the entity is in a parent namespace
        if (isDenied(error)) return token.path.startsWith(`auth/${name}/`);
        throw error;
      },
    );
  return affected ? token.entity_id : undefined;
}

function passwordCheck(mount: string, name: string): Check {
  return {
    description: `Logs in as a user of ${mount}/. Your own session is not affected.`,
    needs: [],
    inputs: [
      { name: "username", label: "Username" },
      { name: "password", label: "Password", kind: "secret" },
      { name: "code", label: "Code", optional: true, hint: "Leave it empty if the user has not enrolled yet." },
    ],
    async *run({ username, password, code }) {
      const namespace = currentNamespace();
      const post = async (path: string, body: unknown) =>
        (await request<LoginResponse>("POST", path, { body, token: "", namespace })).auth;
      const { client_token, mfa_requirement } = await post(`auth/${mount}/login/${username}`, { password });
      if (client_token) await revokeToken({ token: client_token, namespace });
      const method = mfa_requirement?.mfa_constraints[name]?.any[0];
      if (!mfa_requirement || !method) throw new Error("The login did not ask for a code. Preview the task again.");
      yield "The password alone did not return a token.";
      if (method.self_enrollment_enabled) {
        yield `${username} is asked to enroll an authenticator app at the next login.`;
        return;
      }
      if (!code) throw new Error(`${username} is enrolled. Enter the current code to complete the check.`);
      const { mfa_request_id } = mfa_requirement;
      const auth = await post("sys/mfa/validate", { mfa_request_id, mfa_payload: { [method.id]: [code] } });
      await revokeToken({ token: auth.client_token, namespace });
      yield "The password and the code together logged in.";
    },
  };
}

/** A login at an identity provider leaves the page, which would end the session that can undo the enforcement. */
const SINGLE_SIGN_ON_CHECK: Check = {
  description: "Verifies only the settings. Stay logged in here, and log in from a private window to test the code.",
  needs: [],
};

export const mfa: Task<"method" | "issuer"> = {
  id: "mfa",
  title: "Require MFA",
  description: "Ask people for a code from an authenticator app when they log in.",
  icon: Smartphone,

  inputs: (_, mounts) => [
    {
      name: "method",
      label: "Auth method",
      options: mounts.auth
        .filter(({ type }) => type === "oidc" || PASSWORD_METHODS.includes(type))
        .map(({ name, type }) => ({ value: name, label: `${name}/ (${type})` })),
      hint: "Other auth methods and existing tokens are not affected.",
      remedy: { label: "Enable a userpass, LDAP, RADIUS or OIDC auth method first.", to: "/auth-methods" },
    },
    {
      name: "issuer",
      label: "Name in the authenticator app",
      initial: "Holdfast",
      format: [/^[^:]+$/, "The name cannot contain a colon."],
    },
  ],

  async plan(values, mounts) {
    const mount = mounts.auth.find(({ name }) => name === values.method) as Mount;
    const name = `${mount.name.replace(/[^\w-]/g, "-")}-totp`;
    const entityId = await findAffectedEntity(mount);
    const settings = { issuer: values.issuer, ...TOTP, enable_self_enrollment: true };
    const method: Step = {
      id: "totp",
      title: "Create a TOTP method with self-enrollment",
      path: "identity/mfa/method/totp",
      body: { method_name: name, ...settings },
      // The read also finds the methods of parent namespaces.
      probe: readProbe(`identity/mfa/method/totp/${name}`, (found) =>
        String(found.namespace_path).replace(/\/$/, "") === currentNamespace()
          ? { ...found, method_id: String(found.id) }
          : undefined,
      ),
      expected: settings,
      output: "method_id",
    };
    const body = { mfa_method_ids: [new Output(method)], auth_method_accessors: [mount.accessor] };
    const enforcement: Step = {
      id: "enforcement",
      title: "Require it at login",
      path: `identity/mfa/login-enforcement/${name}`,
      body,
      terraform: { type: "vault_identity_mfa_login_enforcement", arguments: { name, ...body } },
      capabilities: ["update", "delete"], // the operator must be able to undo it
      gate: entityId ? enrollmentGate(name, entityId) : undefined,
    };
    const undo = async () => {
      await api.delete(enforcement.path);
      toast(`Deleted the enforcement ${name}`);
      navigate(href("/guided"));
    };
    return {
      name: `mfa_${mount.name}`,
      steps: [method, enforcement],
      caution:
        `Every login at ${mount.name}/ will need a code, including those of scripts. Users enroll at their next login; ` +
        "until then, a stolen password is enough to enroll." +
        (entityId ? " You log in there too, so Apply enrolls you before it requires MFA." : ""),
      check: PASSWORD_METHODS.includes(mount.type) ? passwordCheck(mount.name, name) : SINGLE_SIGN_ON_CHECK,
      next: {
        text: "If users lose their device, delete their key. They then enroll again at their next login.",
        command: `holdfast write identity/mfa/method/totp/admin-destroy method_id=${name} entity_id=ENTITY`,
        link: { label: "Open the entities", to: "/identity" },
        action: () => (
          <ConfirmButton
            action="Stop requiring MFA"
            question={`Stop requiring MFA at ${mount.name}/?`}
            onConfirm={undo}
          >
            This deletes the login enforcement. Users stay enrolled.
          </ConfirmButton>
        ),
      },
    };
  },
};
