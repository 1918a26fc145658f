import { Download, Eye, EyeOff, KeyRound } from "lucide";
import { useEffect, useState } from "preact/hooks";
import {
  Badge,
  Button,
  Card,
  CodeBlock,
  CopyButton,
  Empty,
  MaskedValue,
  REVEAL_MS,
  Segmented,
  Table,
} from "../../components";
import { download } from "../../lib/download";
import { displayJson, type JsonObject, stringifyJson } from "../../lib/json";
import { valueAt } from "./draft";
import { bytesOfData, isBinary } from "./files/binary";

interface ValuesProps {
  title: string;
  /** The key names, if they are known without reading the values. */
  keys?: string[];
  load: () => Promise<JsonObject>;
  /** The name under which a binary value is saved. */
  fileName?: string;
}

/** The keys of a secret. `load` is called each time the user reveals or copies a value. */
export function Values({ title, keys, load, fileName = "secret" }: ValuesProps) {
  const [learnedKeys, setLearnedKeys] = useState<string[]>();
  const [revealed, setRevealed] = useState<JsonObject>();
  const [format, setFormat] = useState<"Table" | "JSON">("Table");
  useEffect(() => {
    const timer = revealed && setTimeout(() => setRevealed(undefined), REVEAL_MS);
    return () => clearTimeout(timer);
  }, [revealed]);

  const read = async () => {
    const data = await load();
    setLearnedKeys(Object.keys(data));
    return data;
  };
  const readValue = async (key: string) => {
    const value = valueAt(await read(), key);
    if (value === undefined) throw new Error("The secret has changed, and no longer has this key.");
    return displayJson(value);
  };
  const names = learnedKeys ?? keys;
  const cell = (key: string) => {
    const value = revealed && valueAt(revealed, key);
    if (value === undefined) return <MaskedValue label={key} value={() => readValue(key)} />;
    return (
      <div class="masked">
        <code class="masked-text">{displayJson(value)}</code>
        {typeof value !== "string" && <Badge>JSON</Badge>}
        <CopyButton label={key} value={displayJson(value)} />
      </div>
    );
  };
  return (
    <Card
      title={title}
      flush
      actions={
        <>
          {revealed && <Segmented label="Format" value={format} options={["Table", "JSON"]} onChange={setFormat} />}
          {names && isBinary(names) && (
            <Button small icon={Download} onClick={async () => download(fileName, bytesOfData(await read()))}>
              Download the file
            </Button>
          )}
          <Button
            small
            icon={revealed ? EyeOff : Eye}
            onClick={async () => setRevealed(revealed ? undefined : await read())}
          >
            {revealed ? "Hide all" : "Reveal all"}
          </Button>
        </>
      }
    >
      {revealed && format === "JSON" ? (
        <div class="card-body">
          <CodeBlock text={stringifyJson(revealed, true)} label="JSON" />
        </div>
      ) : names ? (
        <div class="values">
          <Table
            label="Keys and values"
            rows={names}
            rowKey={(key) => key}
            pageSize={200}
            empty={<Empty title="This secret has no keys" />}
            columns={[
              { header: "Key", cell: (key) => <code>{key}</code> },
              { header: "Value", cell },
            ]}
          />
        </div>
      ) : (
        <Empty icon={KeyRound} title="The secret has not been read" action={<Button onClick={read}>Show keys</Button>}>
          Showing its keys reads the whole secret, and the audit log records that. Values stay masked.
        </Empty>
      )}
    </Card>
  );
}
