/** Links to an entity of which a screen has only the ID. */
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Link } from "../../app/router";
import { session } from "../../app/session";
import { PersonName } from "../../components";
import { KINDS, type Summary } from "./records";

/** It shows the ID if the entity was deleted, or the token may not read it. */
export function EntityLink({ id }: { id: string }) {
  const { data: entity } = useQuery(
    async (signal) =>
      session.value?.limitedUses ? undefined : api.read<Summary>(`identity/entity/id/${id}`, { signal }),
    [id],
  );
  return (
    <Link to={`${KINDS.entity.screen}/${id}`}>
      <PersonName person={entity} identifier={entity?.name ?? id} />
    </Link>
  );
}
