/** What a person holds, created and read. */
import { Alert, Card, type Column, Empty, Table, Time } from "../../components";
import { CoverageGaps } from "../audit/Coverage";
import { type Access, kindLabel, listDoubts, type Preview, type Unrecalled } from "./removal";

const PAGE_SIZE = 10;

const EXPIRES: Column<{ expire_time: string | null }> = {
  header: "Expires",
  secondary: true,
  cell: ({ expire_time }) => (expire_time ? <Time value={expire_time} /> : "Never"),
};

const ACCESS_COLUMNS: Column<Access>[] = [
  { header: "Path", cell: ({ namespace, path }) => <code>{namespace + path}</code> },
  { header: "Last", secondary: true, cell: ({ last }) => <Time value={last} /> },
  { header: "Count", numeric: true, cell: ({ count }) => count.toLocaleString("en") },
];

export function RemovalPreview({ preview, remnants }: { preview: Preview; remnants: Unrecalled[] }) {
  const doubts = listDoubts(preview);
  const unrecalled = [...remnants, ...(preview.not_recalled ?? [])];
  const held = [
    ...preview.tokens.map((token) => ({ ...token, kind: "token", key: token.accessor })),
    ...preview.leases.map((lease) => ({ ...lease, kind: "lease", path: lease.lease_id, key: lease.lease_id })),
    ...preview.subscriptions.map((path) => ({ kind: "subscription", path, key: path, expire_time: null })),
  ];
  return (
    <>
      {doubts.length > 0 && (
        <Alert tone="warning" title="Not everything is known">
          {doubts.join("\n")}
        </Alert>
      )}
      <Card flush title="What they hold" description="A removal revokes these, and the children of the tokens.">
        <Table
          label="What they hold"
          rows={held}
          pageSize={PAGE_SIZE}
          rowKey={({ key }) => key}
          empty={<Empty title="No token, lease or subscription was found" />}
          columns={[
            { header: "Kind", cell: ({ kind }) => kind },
            { header: "Path", cell: ({ path }) => <code>{path}</code> },
            EXPIRES,
          ]}
        />
      </Card>
      <Card
        flush
        title="What they created"
        description="Applications may use these, so they are revoked only on request."
      >
        <Table
          label="What they created"
          rows={preview.created}
          pageSize={PAGE_SIZE}
          rowKey={({ path, accessor }) => path + accessor}
          empty={<Empty title="Nothing was found" />}
          columns={[
            { header: "Kind", cell: ({ kind }) => kindLabel(kind) },
            { header: "Path", cell: ({ path }) => <code>{path}</code> },
            { header: "Accessor", secondary: true, cell: ({ accessor }) => <code>{accessor}</code> },
            EXPIRES,
          ]}
        />
      </Card>
      {unrecalled.length > 0 && (
        <Card flush title="What Holdfast cannot recall" description="They may still have these.">
          <Table
            label="What Holdfast cannot recall"
            rows={unrecalled}
            pageSize={PAGE_SIZE}
            rowKey={({ path, what }) => path + what}
            columns={[
              { header: "Path", cell: ({ path }) => <code>{path}</code> },
              { header: "What", cell: ({ what }) => what },
              EXPIRES,
              { header: "Remedy", cell: ({ remedy }) => remedy },
            ]}
          />
        </Card>
      )}
      <CoverageGaps coverage={{ ...preview.audit, nodes: [] }} />
      <Accesses
        title="Static secrets that they read"
        description="Change these, because they may have copies."
        rows={preview.secrets_read}
        columns={ACCESS_COLUMNS}
      />
      <Accesses
        title="Certificates that they obtained"
        description="These stay valid unless they have a lease."
        rows={preview.certificates}
        columns={[
          ...ACCESS_COLUMNS,
          { header: "Serial numbers", cell: ({ serial_numbers = [] }) => <code>{serial_numbers.join(" ")}</code> },
        ]}
      />
    </>
  );
}

interface AccessesProps {
  title: string;
  description: string;
  rows: Access[] | null;
  columns: Column<Access>[];
}

function Accesses({ title, description, rows, columns }: AccessesProps) {
  const absence = rows ? "None in the audit log that was searched" : "Unknown, because no audit log was searched";
  return (
    <Card flush title={title} description={description}>
      <Table
        label={title}
        rows={rows ?? []}
        pageSize={PAGE_SIZE}
        rowKey={(row) => JSON.stringify(row)}
        empty={<Empty title={absence} />}
        columns={columns}
      />
    </Card>
  );
}
