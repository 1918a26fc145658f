/** Draws the members around the node whose connections are shown: the leader, or the node that serves the page. */
import { Crown, Lock, Server, ServerOff } from "lucide";
import { Badge, Icon } from "../../components";
import { type Member, roleOf, stateOf } from "./status";

function Node({ member }: { member: Member }) {
  const { label, tone } = stateOf(member);
  const icon = !member.connected ? ServerOff : member.sealed ? Lock : member.leader ? Crown : Server;
  return (
    <div class={`topology-node ${tone}`}>
      <span class="topology-icon">
        <Icon icon={icon} />
      </span>
      <strong>{member.id}</strong>
      <span class="muted">
        {roleOf(member)}
        {member.local && ", this node"}
      </span>
      <Badge tone={tone}>{label}</Badge>
    </div>
  );
}

export function Topology({ members, center }: { members: Member[]; center: Member }) {
  const others = members.filter((member) => member !== center);
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: a keyboard must be able to scroll a large cluster
    <section class="topology" aria-label="Topology" tabIndex={0}>
      <div>
        <Node member={center} />
        {others.length > 0 && (
          <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
            {others.map((member, index) => {
              const x = ((index + 0.5) / others.length) * 100;
              return (
                <path key={member.id} class={member.connected ? "up" : "down"} d={`M50 0 C50 60 ${x} 40 ${x} 100`} />
              );
            })}
          </svg>
        )}
        <div class="topology-row">
          {others.map((member) => (
            <Node key={member.id} member={member} />
          ))}
        </div>
      </div>
    </section>
  );
}
