/** The aliases and the memberships of an entity or a group. */
import { Plus } from "lucide";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useCapabilities } from "../../api/query";
import { deleteShown, ifUnchanged, Outdated, observe } from "../../api/shown";
import { Link } from "../../app/router";
import {
  Allowed,
  Async,
  Button,
  Card,
  ConfirmButton,
  ConfirmDialog,
  RemovedBadge,
  Select,
  Table,
  TextField,
} from "../../components";
import { useMounts } from "../mounts/mounts";
import { PrincipalField } from "./PrincipalField";
import { aliasesOf, findPrincipal, type IdentityKind, KINDS, labelOf, type Principal, useDirectory } from "./records";

const NONE = <p class="card-body muted">None</p>;

export function Aliases({ kind, owner, onChanged }: { kind: IdentityKind; owner: Principal; onChanged: () => void }) {
  const [adding, setAdding] = useState(false);
  const aliases = aliasesOf(owner);
  /** An alias keeps its ID when it is renamed or given to somebody else. */
  const remove = async (id: string, name: string) => {
    const path = `identity/${kind}/id/${owner.id}`;
    const current = await observe<Principal>(path, { fields: ["aliases", "alias"] });
    if (!aliasesOf(current).some((one) => one.id === id && one.name === name)) {
      throw new Outdated("changed", `The alias ${name}`);
    }
    await deleteShown(`identity/${kind}-alias/id/${id}`, current);
    onChanged();
  };
  const add = (kind === "entity" || aliases.length === 0) && (
    <Allowed path={`identity/${kind}-alias`}>
      <Button small icon={Plus} onClick={() => setAdding(true)}>
        Add alias
      </Button>
    </Allowed>
  );
  return (
    <Card flush title="Aliases" actions={add}>
      <Table
        label="Aliases"
        rows={aliases}
        rowKey={({ id }) => id}
        empty={NONE}
        columns={[
          { header: "Name", cell: ({ name }) => <span class="wrap">{name}</span> },
          { header: "Auth method", cell: ({ mount_path }) => <code>{mount_path}</code> },
          {
            header: "Actions",
            actions: true,
            cell: ({ id, name }) => (
              <Allowed path={`identity/${kind}-alias/id/${id}`} needs={[["delete"]]}>
                <ConfirmButton
                  small
                  action="Remove"
                  label={`Remove the alias ${name}`}
                  question={`Remove the alias ${name}?`}
                  onConfirm={() => remove(id, name)}
                >
                  <p>Logins with this name are then no longer linked to {labelOf(owner)}.</p>
                </ConfirmButton>
              </Allowed>
            ),
          },
        ]}
      />
      {adding && <AddAlias kind={kind} owner={owner} onAdded={onChanged} onClose={() => setAdding(false)} />}
    </Card>
  );
}

function AddAlias({
  kind,
  owner,
  onAdded,
  onClose,
}: {
  kind: IdentityKind;
  owner: Principal;
  onAdded: () => void;
  onClose: () => void;
}) {
  const mounts = useMounts("auth");
  const [name, setName] = useState("");
  const [accessor, setAccessor] = useState("");
  const add = async () => {
    await api.write(`identity/${kind}-alias`, { name: name.trim(), mount_accessor: accessor, canonical_id: owner.id });
    onAdded();
  };
  return (
    <ConfirmDialog title={`Add an alias to ${labelOf(owner)}`} confirmLabel="Add" onConfirm={add} onClose={onClose}>
      <TextField
        required
        autoFocus
        label="Name"
        hint={`The ${kind === "entity" ? "user" : "group"} name that the auth method reports.`}
        value={name}
        onChange={setName}
      />
      <Async query={mounts}>
        {(all) => (
          <Select
            required
            label="Auth method"
            options={[
              { value: "", label: "Select" },
              ...all.map((mount) => ({ value: mount.accessor, label: `${mount.name}/` })),
            ]}
            value={accessor}
            onChange={setAccessor}
          />
        )}
      </Async>
    </ConfirmDialog>
  );
}

interface MembersProps {
  title: string;
  kind: IdentityKind;
  ids: string[] | null | undefined;
  /** The group whose members these are, if they can be edited. */
  group?: Principal;
  onChanged?: () => void;
}

export function Members({ title, kind, ids, group, onChanged }: MembersProps) {
  const [name, setName] = useState<string>();
  // Without the right to list, a member is shown by its ID.
  const known = useDirectory(kind, Boolean(ids?.length), ids?.length);
  const find = (id: string) => known.find((one) => one.id === id);
  const nameOf = (id: string) => labelOf(find(id) ?? { id, name: id });

  /** The API replaces the whole list, so start from the current members and not from those on the screen. */
  const change = async (edit: (members: string[]) => string[]) => {
    const [path, field] = [`identity/group/id/${group?.id}`, `member_${kind}_ids`] as const;
    const current = await observe<Principal>(path, { fields: [field] });
    await ifUnchanged(current, (options) => api.write(path, { [field]: edit(current[field] ?? []) }, options));
    onChanged?.();
  };
  const add = async () => {
    const member = await findPrincipal(kind, name?.trim() ?? "");
    if (member.removed) throw new Error(`${labelOf(member)} has been removed. Restore them first.`);
    await change((members) => [...new Set([...members, member.id])]);
  };
  const groupPath = `identity/group/id/${group?.id}`;
  const editable = useCapabilities(group ? [groupPath] : [])(groupPath, "update");
  const actions = group && editable && (
    <Button small icon={Plus} onClick={() => setName("")}>
      Add {kind}
    </Button>
  );
  return (
    <Card flush title={title} actions={actions}>
      <Table
        label={title}
        rows={ids ?? []}
        rowKey={(id) => id}
        pageSize={20}
        empty={NONE}
        columns={[
          {
            header: "Name",
            cell: (id) => (
              <>
                <Link class="wrap" to={`${KINDS[kind].screen}/${id}`}>
                  {nameOf(id)}
                </Link>
                <RemovedBadge person={find(id)} />
              </>
            ),
          },
          {
            header: "Actions",
            actions: true,
            cell: (id) =>
              group &&
              editable && (
                <ConfirmButton
                  small
                  action="Remove"
                  label={`Remove ${nameOf(id)}`}
                  question={`Remove ${nameOf(id)}?`}
                  onConfirm={() => change((members) => members.filter((one) => one !== id))}
                >
                  <p>It loses the policies of {group.name}.</p>
                </ConfirmButton>
              ),
          },
        ]}
      />
      {name !== undefined && (
        <ConfirmDialog
          title={`Add a member to ${group?.name}`}
          confirmLabel="Add"
          onConfirm={add}
          onClose={() => setName(undefined)}
        >
          <PrincipalField
            required
            autoFocus
            kind={kind}
            label={`Name of the ${kind}`}
            value={name}
            onChange={setName}
          />
        </ConfirmDialog>
      )}
    </Card>
  );
}
