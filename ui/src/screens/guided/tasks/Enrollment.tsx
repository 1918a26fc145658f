/** Enrolls the operator, and verifies a code before MFA is required. The API verifies codes only afterwards. */
import { useState } from "preact/hooks";
import { api, send, withinSession } from "../../../api/client";
import { Card, Details, Form, MaskedValue, TextField } from "../../../components";
import type { Step } from "../plan";

export const TOTP = { algorithm: "SHA1", digits: 6, period: 30 };

const GENERATE = "identity/mfa/method/totp/admin-generate";
const DESTROY = "identity/mfa/method/totp/admin-destroy";
const BASE32 = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/** Return the code of a base32 secret for one period (RFC 6238). */
async function computeCode(secret: string, period: number): Promise<string> {
  const bits = [...secret.replace(/=+$/, "")].map((one) => BASE32.indexOf(one).toString(2).padStart(5, "0")).join("");
  const bytes = Uint8Array.from(bits.match(/.{8}/g) ?? [], (byte) => Number.parseInt(byte, 2));
  const key = await crypto.subtle.importKey("raw", bytes, { name: "HMAC", hash: "SHA-1" }, false, ["sign"]);
  const counter = new DataView(new ArrayBuffer(8));
  counter.setUint32(4, period);
  const digest = new DataView(await crypto.subtle.sign("HMAC", key, counter));
  const truncated = digest.getUint32(digest.getUint8(19) & 15) & 0x7fffffff;
  return String(truncated % 10 ** TOTP.digits).padStart(TOTP.digits, "0");
}

/** Uses the node's clock, as a login will. */
async function verifyCode(secret: string, code: string): Promise<void> {
  const health = await (await send("GET", "sys/health", { token: "", namespace: "" })).json();
  const period = Math.floor(health.server_time_utc / TOTP.period);
  const valid = await Promise.all([-1, 0, 1].map((skew) => computeCode(secret, period + skew)));
  if (!valid.includes(code.replaceAll(" ", ""))) {
    throw new Error("The code is wrong, so MFA is not required yet. Try the next code, and check your device's clock.");
  }
}

function Enrollment({ owner, onPassed }: { owner: object; onPassed: () => Promise<void> }) {
  const [key, setKey] = useState<{ url: string; barcode?: string }>();
  const [enrolled, setEnrolled] = useState(false);
  const [code, setCode] = useState("");
  const generate = async () => {
    if (!crypto.subtle) throw new Error("The browser can verify a code only over HTTPS or on localhost. Use HTTPS.");
    if (enrolled) await api.write(DESTROY, owner);
    const generated = await api.write<typeof key>(GENERATE, owner);
    if (generated?.url) setKey(generated);
    else setEnrolled(true);
  };
  if (!key) {
    return (
      <Form onSubmit={generate} submitLabel={enrolled ? "Replace my key" : "Show my QR code"} danger={enrolled}>
        {enrolled && (
          <p role="status">
            You already have a key for this method, which cannot be shown or tested here. Replacing it invalidates its
            codes.
          </p>
        )}
      </Form>
    );
  }
  const secret = new URL(key.url).searchParams.get("secret") ?? "";
  return (
    <Form onSubmit={() => withinSession(verifyCode(secret, code)).then(onPassed)} submitLabel="Verify and require MFA">
      {key.barcode && <img class="qr-code" src={`data:image/png;base64,${key.barcode}`} alt="QR code for enrollment" />}
      <Details items={[["Setup key", <MaskedValue key="key" value={secret} label="setup key" />]]} />
      <TextField required mono autoFocus label="Code from your app" value={code} onChange={setCode} />
    </Form>
  );
}

export function enrollmentGate(method_id: string, entity_id: string): Step["gate"] {
  return {
    needs: [
      [GENERATE, "update"],
      [DESTROY, "update"],
    ],
    component: ({ onPassed }) => (
      <Card
        title="Enroll yourself first"
        description="MFA is required only after your authenticator app has produced a valid code."
      >
        <Enrollment owner={{ method_id, entity_id }} onPassed={onPassed} />
      </Card>
    ),
  };
}
