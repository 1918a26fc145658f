import { Folder, KeyRound, ShieldX } from "lucide";
import { useState } from "preact/hooks";
import { readGrants } from "../../api/access";
import { useQuery } from "../../api/query";
import { href, Link, navigate } from "../../app/router";
import { Empty, Form, Icon, TextField } from "../../components";
import { grantedPaths } from "./granted";
import { fullPath, type Item, isFolder } from "./kv";

/** Replaces a list that the token cannot read: offers the paths that its policies name, and a box for any other. */
export function OpenPath({ title, folder }: { title: string; folder?: Item }) {
  const [path, setPath] = useState("");
  const grants = useQuery(readGrants, []).data ?? [];
  const granted = folder ? grantedPaths(folder, grants) : [];
  const base = `/secrets/${folder ? fullPath(folder) : ""}`;
  return (
    <>
      <Empty icon={ShieldX} title={title}>
        {granted.length ? "Your policies give you access to these paths." : "You can still open a path that you know."}
      </Empty>
      <div class="open-path stack">
        {granted.length > 0 && (
          <ul>
            {granted.slice(0, 100).map((name) => (
              <li key={name}>
                <Link class="item-link" to={base + name}>
                  <Icon icon={isFolder(name) ? Folder : KeyRound} />
                  {name}
                </Link>
              </li>
            ))}
          </ul>
        )}
        <Form onSubmit={() => navigate(href(base + path.trim().replace(/^\/+/, "")))} submitLabel="Open">
          <TextField
            label={folder ? `Path in ${fullPath(folder)}` : "Path, including the mount"}
            value={path}
            onChange={setPath}
            hint="End the path of a folder with a slash."
            mono
            required
          />
        </Form>
      </div>
    </>
  );
}
