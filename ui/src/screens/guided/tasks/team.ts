import { Users } from "lucide";
import { api, isDenied } from "../../../api/client";
import { observeOrNull } from "../../../api/shown";
import { labelOf, listDirectory, type Principal } from "../../identity/records";
import type { Mount } from "../../mounts/mounts";
import { type Caller, TEST_TOKEN, temporaryName, withPolicy } from "../checks";
import { NAME } from "../inputs";
import { Output, type Probe, type Step, type Task } from "../plan";
import { engineStep, ignoreNotFound, policyStep, readProbe } from "../steps";

/** Each user adds two paths to the capability request, which takes 256. */
const USERS_MAX = 100;
const GROUP_SOURCES = ["ldap", "oidc", "jwt", "github"];

function aliasProbe(kind: "entity" | "group", name: string, { accessor }: Mount): Probe {
  const path = `identity/lookup/${kind}`;
  return {
    needs: [[path, "update"]],
    find: () => api.write(path, { alias_name: name, alias_mount_accessor: accessor }),
  };
}

function aliasStep(kind: "entity" | "group", owner: Step, name: string, method: Mount): Step {
  const body = { name, mount_accessor: method.accessor, canonical_id: new Output(owner) };
  return {
    id: `${owner.id}_alias`,
    title: `Link the ${kind} to the auth method`,
    path: `identity/${kind}-alias`,
    body,
    probe: aliasProbe(kind, name, method),
    expected: { id: body.canonical_id, name: kind === "group" ? owner.body.name : undefined },
    terraform: { type: `vault_identity_${kind}_alias`, arguments: body },
  };
}

/** A user who has logged in has an entity. One that only has the same name is adopted only if nothing uses it. */
function entityStep(user: string, number: number, method: Mount): Step {
  const body = { name: `${method.name.replaceAll("/", "-")}-${user}` };
  const [byAlias, byName] = [aliasProbe("entity", user, method), readProbe(`identity/entity/name/${body.name}`)];
  return {
    id: `member_${number}`,
    title: `Create an entity for member ${number}`,
    path: "identity/entity",
    body,
    probe: {
      needs: [...byAlias.needs, ...byName.needs],
      async find() {
        const entity = await byAlias.find();
        if (entity?.removed)
          throw new Error(`${user} has been removed. Leave them out, or restore them under Identity.`);
        return entity ? { id: String(entity.id) } : byName.find();
      },
    },
    expected: { aliases: [], policies: [], group_ids: [] },
    output: "id",
    terraform: { type: "vault_identity_entity", arguments: body },
  };
}

function groupStep(
  name: string,
  policy: string,
  entities: Step[],
  alias?: { name: string; mount_accessor: string },
): Step {
  const body = {
    name,
    type: alias ? "external" : "internal",
    policies: [policy],
    member_entity_ids: entities.length ? entities.map((entity) => new Output(entity)) : undefined,
  };
  return {
    id: "group",
    title: "Create the group",
    path: "identity/group",
    body,
    // A group has one alias, so the next step would replace a different one.
    probe: readProbe(`identity/group/name/${name}`, (group) => ({
      ...group,
      alias: { ...alias, ...(group.alias as object) },
    })),
    expected: { ...body, alias },
    output: "id",
    terraform: { type: "vault_identity_group", arguments: body },
  };
}

/** Adds members to an existing group. The API replaces the whole list, so the step repeats the present members. */
function membersStep(group: Step, present: string[], entities: Step[]): Step {
  const { name } = group.body;
  const added = entities.map((entity) => new Output(entity));
  const path = `identity/group/name/${name}`;
  return {
    id: "members",
    title: "Add the members to the group",
    path: "identity/group",
    body: { name, member_entity_ids: [...present, ...added] },
    probe: {
      needs: [[path, "read"]],
      async find(outputs) {
        const stored = await observeOrNull<Principal>(path, { fields: ["id", "member_entity_ids"] });
        this.observed = stored;
        const members = stored?.member_entity_ids ?? [];
        if (entities.every((entity) => members.includes(outputs?.get(entity) ?? ""))) return {};
        if (members.toSorted().join() === present.toSorted().join()) return undefined;
        throw new Error("The members of the group have changed. Preview the task again.");
      },
    },
    expected: {},
    terraform: {
      type: "vault_identity_group_member_entity_ids",
      arguments: { group_id: new Output(group), member_entity_ids: added, exclusive: false },
    },
  };
}

const ignoreUnavailable = (error: unknown) => (isDenied(error) ? undefined : ignoreNotFound(error));

/** Return the members of a group, or undefined if it does not exist or the token may not read it. */
async function readMembers(name: string): Promise<string[] | undefined> {
  const group = await api.read<Principal>(`identity/group/name/${name}`).catch(ignoreUnavailable);
  return group && (group.member_entity_ids ?? []);
}

async function describeMembers(group: string, ids: string[]): Promise<string> {
  const known = (await listDirectory("entity").catch(ignoreUnavailable)) ?? [];
  const names = ids.map((id) => {
    const entity = known.find((one) => one.id === id);
    return entity ? labelOf(entity) + (entity.removed ? " (removed)" : "") : id;
  });
  return `The group ${group} exists, and keeps these members: ${names.sort().join(", ")}.`;
}

async function* checkSecrets(mount: string, caller: Caller) {
  const name = temporaryName();
  await api.write(`${mount}/data/${name}`, { data: { name }, options: { cas: 0 } }, caller);
  try {
    await api.read(`${mount}/data/${name}`, caller);
    await api.list(`${mount}/metadata/`, caller);
    yield "A token with the team's policy wrote, read and listed a test secret.";
  } finally {
    await api.delete(`${mount}/metadata/${name}`, caller);
  }
  yield "It deleted the test secret.";
}

export const team: Task<"name" | "method" | "users" | "group"> = {
  id: "team",
  title: "Onboard a team",
  description: "Give a team its own secrets engine, with a policy and a group for its members.",
  icon: Users,

  inputs(entered, mounts) {
    const methods = mounts.auth.filter(({ type }) => type === "userpass" || GROUP_SOURCES.includes(type));
    const type = methods.find(({ name }) => name === entered.method)?.type ?? "";
    return [
      { name: "name", label: "Team name", format: NAME, hint: "Also the path of its secrets, such as payments." },
      {
        name: "method",
        label: "Members log in with",
        optional: true,
        options: [
          { value: "", label: "Add members later" },
          ...methods.map(({ name, type }) => ({ value: name, label: `${name}/ (${type})` })),
        ],
        hint: "An enabled userpass, LDAP, OIDC, JWT or GitHub auth method.",
      },
      {
        name: "users",
        label: "Usernames",
        hidden: type !== "userpass",
        format: [/^\w[\w.@, -]*$/, "Separate the usernames with commas or spaces."],
        hint: "Existing users, separated by commas.",
      },
      {
        name: "group",
        label: "Group at the identity provider",
        hidden: !GROUP_SOURCES.includes(type),
        hint: "One group, as the auth method reports it. An OIDC or JWT role needs a groups_claim.",
      },
    ];
  },

  async plan(values, mounts) {
    const { name } = values;
    const policy = `team-${name}`;
    const method = mounts.auth.find((mount) => mount.name === values.method);
    const users = [...new Set(values.users.toLowerCase().match(/[^, ]+/g))];
    if (users.length > USERS_MAX) throw new Error(`Enter at most ${USERS_MAX} users, and add the rest under Identity.`);
    const steps = [
      // The description tells the team's engine from another one, to which the policy must not grant access.
      engineStep("secrets", "Enable a KV secrets engine", name, {
        type: "kv",
        description: `Secrets of the ${name} team`,
        options: { version: "2" },
      }),
      policyStep(policy, [
        [`${name}/data/*`, "create", "read", "update", "patch", "delete"],
        [`${name}/metadata/*`, "create", "read", "update", "patch", "delete", "list"],
        [`${name}/subkeys/*`, "read"],
        [`${name}/delete/*`, "update"],
        [`${name}/undelete/*`, "update"],
        [`${name}/destroy/*`, "update"],
      ]),
    ];
    const present = users.length ? await readMembers(name) : undefined;
    if (!method) steps.push(groupStep(name, policy, []));
    else if (values.group) {
      const group = groupStep(name, policy, [], { name: values.group, mount_accessor: method.accessor });
      steps.push(group, aliasStep("group", group, values.group, method));
    } else {
      const members = users.map((user, index) => ({ user, entity: entityStep(user, index + 1, method) }));
      const entities = members.map(({ entity }) => entity);
      const group = groupStep(name, policy, present ? [] : entities);
      steps.push(...members.flatMap(({ user, entity }) => [entity, aliasStep("entity", entity, user, method)]), group);
      if (present) steps.push(membersStep(group, present, entities));
    }
    return {
      name: `team_${name}`,
      steps,
      caution: present?.length ? await describeMembers(name, present) : undefined,
      prerequisites: users.map((user) => ({
        path: `auth/${values.method}/users/${user}`,
        message: `${values.method}/ has no user ${user}. Correct the name, or create the user under Auth methods.`,
      })),
      check: {
        description: "Writes, reads and deletes a test secret with a token that has the team's policy.",
        needs: [TEST_TOKEN],
        run: () => withPolicy(policy, (caller) => checkSecrets(name, caller)),
      },
      next: {
        text: method
          ? "Members can log in and store secrets."
          : `Add members to the group ${name} under Identity. They can then store secrets.`,
        command: `holdfast kv put ${name}/my-app password=-`,
        link: { label: "Open the team's secrets", to: `/secrets/${name}/` },
      },
    };
  },
};
