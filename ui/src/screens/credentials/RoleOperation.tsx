import { useState } from "preact/hooks";
import { grantedNames, readGrants } from "../../api/access";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Async, Empty, LinkButton, Loading, Select } from "../../components";
import { useEndpoints } from "../generated/model";
import { OperationForm } from "../generated/OperationForm";

interface RoleOperationProps {
  mount: string;
  /** The path that lists the roles. */
  list: string;
  /** The operation's path, with the role as its only capture. */
  template: string;
  submitLabel: string;
  onDone?: () => void;
}

const ANOTHER_ROLE = { value: "", label: "Another role…" };

/** Runs an operation for a role. If the token cannot list the roles, it offers those that its policies name. */
export function RoleOperation({ mount, list, template, ...form }: RoleOperationProps) {
  const endpoints = useEndpoints(mount);
  const roles = useQuery((signal) => api.list(`${mount}/${list}`, { signal }), [mount, list]);
  const [chosen, setChosen] = useState<string>();
  const grants = useQuery(readGrants, []);
  if (roles.loading || grants.loading) return <Loading />;
  const names = roles.data?.keys;
  if (names?.length === 0) {
    const create = (
      <LinkButton to={`/engines/${mount}`} query={{ view: list, action: "create" }}>
        Create a role
      </LinkButton>
    );
    return (
      <Empty title="This engine has no such roles" action={create}>
        A role defines what the engine issues.
      </Empty>
    );
  }
  const selectable = names?.every((name) => !name.endsWith("/")) ? names : undefined;
  const granted = grantedNames(grants.data ?? [], `${mount}/${template}`).filter(
    (name) => names?.includes(name) ?? true,
  );
  const options = selectable ?? (granted.length > 0 && [...granted, ANOTHER_ROLE]);
  const role = chosen ?? granted[0] ?? selectable?.[0];
  const shape = (text: string) => text.replace(/\{\w+\}/, "{}");
  return (
    <Async query={endpoints}>
      {(all) => {
        const endpoint = all.find((one) => shape(one.template) === shape(template));
        // Policies for dynamic credentials usually grant "read", also where a write would work.
        const operation = endpoint?.read ?? endpoint?.write;
        if (!endpoint || !operation) return <Empty title="The engine does not support this operation" />;
        return (
          <>
            {options && (
              <div class="field-grid">
                <Select leaves label="Role" options={options} value={role ?? ""} onChange={setChosen} />
              </div>
            )}
            <OperationForm
              key={role}
              mount={mount}
              endpoint={endpoint}
              operation={operation}
              fixed={role ? [role] : []}
              {...form}
            />
          </>
        );
      }}
    </Async>
  );
}
