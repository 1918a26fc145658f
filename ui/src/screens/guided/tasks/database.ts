import { Database } from "lucide";
import { api, request } from "../../../api/client";
import { type Caller, TEST_TOKEN, temporaryName, withPolicy } from "../checks";
import { type Format, MOUNT_PATH, NAME, optionsOf, type Values } from "../inputs";
import { CREATE_OR_UPDATE, type Fields, Secret, type Task } from "../plan";
import { engineStep, policyStep } from "../steps";

type Name =
  | "product"
  | "name"
  | "host"
  | "port"
  | "database"
  | "schema"
  | "username"
  | "password"
  | "access"
  | "mount"
  | "tls"
  | "ca";

const ACCESS = { readonly: "Read", readwrite: "Read and write" };

/** The engine replaces {{placeholders}} even inside a quoted identifier. */
const POSTGRESQL_NAME: Format = [/^[^{}]+$/, "The name cannot contain braces."];
/** A MySQL connection string has no escapes. */
const MYSQL_NAME: Format = [/^[\w$-]+$/, "Use letters, digits, _, $ and -."];

const privilegesOf = (access: string) => (access === "readonly" ? "SELECT" : "SELECT, INSERT, UPDATE, DELETE");

function postgresql({ host, port, database, schema, access, ca }: Values<Name>) {
  const quoted = `"${schema.replaceAll('"', '""')}"`;
  const address = `${host}:${port}/${encodeURIComponent(database)}`;
  return {
    url: `postgresql://{{username}}:{{password}}@${address}?sslmode=${ca ? "verify-full" : "disable"}`,
    statements: [
      `CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';`,
      `GRANT USAGE ON SCHEMA ${quoted} TO "{{name}}";`,
      `GRANT ${privilegesOf(access)} ON ALL TABLES IN SCHEMA ${quoted} TO "{{name}}";`,
      ...(access === "readonly" ? [] : [`GRANT USAGE ON ALL SEQUENCES IN SCHEMA ${quoted} TO "{{name}}";`]),
    ],
  };
}

function mysql({ host, port, database, access }: Values<Name>) {
  const quoted = `\`${database.replaceAll("_", "\\_")}\``; // in a grant, _ matches any character
  return {
    url: `{{username}}:{{password}}@tcp(${host}:${port})/${database}`,
    statements: [
      "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}';",
      `GRANT ${privilegesOf(access)} ON ${quoted}.* TO '{{name}}'@'%';`,
    ],
  };
}

/** A browser cannot reach the database, so a node logs in as the new user by verifying a temporary connection. */
async function* checkCredentials(mount: string, role: string, server: Fields, caller: Caller, operator: Caller) {
  const { data, lease_id } = await request("GET", `${mount}/creds/${role}`, caller);
  try {
    yield `A token with the policy received the new database user ${data.username}.`;
    const path = `${mount}/config/${temporaryName()}`;
    await api.write(path, { ...server, username: data.username, password: data.password }, operator);
    await api.delete(path, operator);
    yield "That user logged in to the database.";
  } finally {
    await api.write("sys/leases/revoke", { lease_id, sync: true }, operator);
  }
  yield "Revoking the lease dropped the user.";
}

export const database: Task<Name> = {
  id: "database",
  title: "Connect a database",
  description: "Issue short-lived PostgreSQL, MySQL or MariaDB users to applications.",
  icon: Database,

  inputs({ product, tls }) {
    const isMysql = product === "mysql";
    return [
      {
        name: "product",
        label: "Database type",
        options: optionsOf({ postgresql: "PostgreSQL", mysql: "MySQL or MariaDB" }),
      },
      { name: "name", label: "Connection name", format: NAME, hint: "Also names the role and its policy." },
      {
        name: "host",
        label: "Host",
        format: [
          /^(\w[\w.-]*|\[[\da-fA-F:.]+\])$/,
          "Enter a host name or address, without a port. Put IPv6 in brackets.",
        ],
        hint: "As the Holdfast nodes reach it.",
      },
      {
        name: "port",
        label: "Port",
        initial: isMysql ? "3306" : "5432",
        format: [/^[1-9]\d{0,4}$/, "Enter a port number."],
      },
      { name: "username", label: "Administrator", hint: "A database user that may create users and grant the access." },
      { name: "password", label: "Password", kind: "secret" },
      { name: "database", label: "Database", format: isMysql ? MYSQL_NAME : POSTGRESQL_NAME },
      { name: "schema", label: "Schema", hidden: isMysql, initial: "public", format: POSTGRESQL_NAME },
      { name: "access", label: "Access to the tables", options: optionsOf(ACCESS) },
      {
        name: "mount",
        label: "Engine path",
        initial: "database",
        format: MOUNT_PATH,
        hint: "Several connections can share it.",
      },
      {
        name: "tls",
        label: "Encryption",
        options: optionsOf({ verify: "TLS with a verified certificate", none: "None (insecure)" }),
      },
      {
        name: "ca",
        label: "CA certificate",
        kind: "pem",
        hidden: tls === "none",
        hint: "The CA of the database server, in PEM format.",
      },
    ];
  },

  plan(values) {
    const { product, name, mount, username } = values;
    if (Number(values.port) > 65_535) throw new Error("The port is too high. Enter a number up to 65535.");
    const { url, statements } = product === "mysql" ? mysql(values) : postgresql(values);
    const role = `${name}-${values.access}`;
    const policy = `database-${role}`;
    const plugin_name = `${product}-database-plugin`;
    const allowed_roles = Object.keys(ACCESS).map((access) => `${name}-${access}`);
    // Terraform's defaults are spelled out, so that every way to apply the plan gives the same connection.
    const server = {
      connection_url: url,
      tls_ca: values.ca || undefined,
      max_open_connections: 4,
      password_authentication: product === "mysql" ? undefined : "password",
    };
    const password = new Secret(`db_password_${name.replaceAll("-", "_")}`, values.password);
    const roleBody = { db_name: name, creation_statements: statements, default_ttl: 3600, max_ttl: 86_400 };
    return {
      name: `database_${role}`,
      steps: [
        engineStep("engine", "Enable a database secrets engine", mount, { type: "database" }),
        {
          id: "connection",
          title: "Connect to the database",
          path: `${mount}/config/${name}`,
          body: { plugin_name, allowed_roles, ...server, username, password },
          capabilities: CREATE_OR_UPDATE,
          expected: { plugin_name, allowed_roles, connection_details: { ...server, username } },
          terraform: {
            type: "vault_database_secret_backend_connection",
            arguments: { backend: mount, name, allowed_roles },
            blocks: { [product]: { ...server, username, password_wo: password, password_wo_version: 1 } },
          },
        },
        {
          id: "role",
          title: "Create the role",
          path: `${mount}/roles/${role}`,
          body: roleBody,
          capabilities: CREATE_OR_UPDATE,
          terraform: {
            type: "vault_database_secret_backend_role",
            arguments: { backend: mount, name: role, ...roleBody },
          },
        },
        policyStep(policy, [[`${mount}/creds/${role}`, "read"]]),
      ],
      check: {
        description: "Requests a database user with the new policy, logs in as that user, and drops it.",
        needs: [
          TEST_TOKEN,
          [`${mount}/config/guided-check-*`, ...CREATE_OR_UPDATE, "delete"],
          ["sys/leases/revoke", "update"],
        ],
        run: () =>
          withPolicy(policy, (caller, operator) =>
            checkCredentials(mount, role, { plugin_name, ...server }, caller, operator),
          ),
      },
      next: {
        text: `Add the policy ${policy} to the role or group of each application that needs the database.`,
        command: `holdfast read ${mount}/creds/${role}`,
        link: { label: "Open the credentials", to: "/credentials", query: { mount } },
      },
    };
  },
};
