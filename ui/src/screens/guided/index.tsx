import "./guided.css";
import { ListChecks } from "lucide";
import { Link } from "../../app/router";
import type { Section } from "../../app/section";
import { Icon, Page } from "../../components";
import type { Task } from "./plan";
import { TaskPage } from "./TaskPage";
import { ca } from "./tasks/ca";
import { database } from "./tasks/database";
import { mfa } from "./tasks/mfa";
import { team } from "./tasks/team";
import { workload } from "./tasks/workload";

const TASKS: Task[] = [team, workload, database, ca, mfa];

const pathOf = (task: Task) => `/guided/${task.id}`;

function TaskList() {
  return (
    <Page
      title="Guided tasks"
      description="Each task previews its changes, shows them as CLI commands and Terraform, and checks the result."
    >
      <div class="field-grid guided-tasks">
        {TASKS.map((task) => (
          <div key={task.id} class="card">
            <Icon icon={task.icon} />
            <h2>
              <Link to={pathOf(task)}>{task.title}</Link>
            </h2>
            <p class="muted">{task.description}</p>
          </div>
        ))}
      </div>
    </Page>
  );
}

export const guidedSection: Section = {
  title: "Guided tasks",
  icon: ListChecks,
  group: "Start",
  path: "/guided",
  needs: ["sys/policies/acl/", "identity/mfa/login-enforcement/"],
  pages: TASKS.map((task) => ({ title: task.title, icon: task.icon, path: pathOf(task) })),
  routes: [
    { pattern: "/guided", component: TaskList },
    ...TASKS.map((task) => ({ pattern: pathOf(task), component: () => <TaskPage task={task} /> })),
  ],
};
