"""The login page of the OIDC provider (its `authorization_endpoint`). The page is static: its script uses Vault's API
like any client and stores nothing.
"""

from __future__ import annotations

import base64
import hashlib
import re

from holdfast.gateways.asgi import Receive, Scope, Send

_PATH = re.compile(r"/ui/vault/(?:.+/)?identity/oidc/provider/[^/]+/authorize")

_STYLE = """
body { font: 16px/1.5 system-ui, sans-serif; max-width: 22rem; margin: 12vh auto; padding: 0 1rem }
label { display: block; margin: .8rem 0 }
input, select, button { font: inherit; width: 100%; box-sizing: border-box; padding: .4rem; margin-top: .2rem }
output { display: block; color: #b00020; min-height: 3rem; margin-top: 1rem }
[hidden] { display: none }
"""

_SCRIPT = """
const form = document.getElementById("form"), field = (name) => form.elements[name];
const place = /^\\/ui\\/vault\\/(.*?)identity\\/oidc\\/provider\\/([^/]+)\\/authorize$/;
const [, namespace, provider] = location.pathname.match(place);
const asked = Object.fromEntries(new URLSearchParams(location.search));  // one of each name, as sent
let waiting = null;

async function call(path, data, token) {
  const headers = { "Content-Type": "application/json", "X-Vault-Namespace": decodeURIComponent(namespace) };
  if (token) headers["X-Vault-Token"] = token;
  const answer = await fetch("/v1/" + path, { method: "POST", headers, body: JSON.stringify(data) });
  const body = answer.status === 204 ? {} : await answer.json();
  if (!answer.ok) throw new Error((body.errors || [body.error_description || body.error]).join(" "));
  return body;
}

async function showKeys() {
  for (const wanted of Object.values(waiting.mfa_constraints)) {
    const method = wanted.any[0];
    if (!method.self_enrollment_enabled) continue;
    const asked = { mfa_method_id: method.id, mfa_request_id: waiting.mfa_request_id };
    const { data } = await call("identity/mfa/method/totp/self-enroll", asked);
    document.getElementById("picture").src = "data:image/png;base64," + data.barcode;
    document.getElementById("new").hidden = false;
  }
}

async function logIn() {
  if (waiting) {
    const payload = {};
    for (const wanted of Object.values(waiting.mfa_constraints)) payload[wanted.any[0].id] = [field("code").value];
    return call("sys/mfa/validate", { mfa_request_id: waiting.mfa_request_id, mfa_payload: payload });
  }
  const method = field("method").value, name = encodeURIComponent(field("name").value);
  return call("auth/" + method + "/login/" + name, { password: field("password").value });
}

async function submit(event) {
  event.preventDefault();
  const shown = document.getElementById("problem");
  shown.textContent = "";
  try {
    const { auth } = await logIn();
    waiting = auth.mfa_requirement;
    if (waiting) {
      document.getElementById("first").hidden = true;
      document.getElementById("second").hidden = false;
      await showKeys();
      return field("code").focus();
    }
    const token = auth.client_token;
    try {
      const path = "identity/oidc/provider/" + provider + "/authorize";
      const given = await call(path, asked, token);
      const back = new URL(asked.redirect_uri);
      back.searchParams.set("code", given.code);
      if (asked.state) back.searchParams.set("state", given.state);
      location.assign(back.href);
    } finally {
      await call("auth/token/revoke-self", {}, token).catch(() => {});
    }
  } catch (problem) {
    shown.textContent = problem.message;
  }
}
form.addEventListener("submit", submit);
"""

_BODY = """
<form id="form">
<h1>Log in</h1>
<div id="first">
<label>Account <select name="method">
<option value="userpass">Password</option><option value="ldap">Directory</option>
</select></label>
<label>Name <input name="name" autocomplete="username" autofocus></label>
<label>Password <input name="password" type="password" autocomplete="current-password"></label>
</div>
<div id="second" hidden>
<p id="new" hidden>Add this account to your authenticator app: <img id="picture" alt="QR code"></p>
<label>Code of your app <input name="code" inputmode="numeric" autocomplete="one-time-code"></label>
</div>
<button>Log in</button>
<output id="problem" role="alert"></output>
</form>
"""

PAGE = (
    '<!doctype html><html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width">'
    f"<title>Holdfast</title><style>{_STYLE}</style></head><body>{_BODY}<script>{_SCRIPT}</script></body></html>\n"
).encode()


def _hash(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


_HEADERS = [
    (b"content-type", b"text/html; charset=utf-8"),
    (b"content-length", b"%d" % len(PAGE)),
    (b"cache-control", b"no-store"),
    (b"referrer-policy", b"no-referrer"),
    (b"x-content-type-options", b"nosniff"),
    (
        b"content-security-policy",
        "default-src 'none'; connect-src 'self'; img-src data:; form-action 'none'; base-uri 'none';"
        f" frame-ancestors 'none'; style-src {_hash(_STYLE)}; script-src {_hash(_SCRIPT)}".encode(),
    ),
]


def is_login_page(scope: Scope) -> bool:
    """Return whether a request is for the login page."""
    return scope["method"] in ("GET", "HEAD") and _PATH.fullmatch(scope["path"]) is not None


async def serve_login_page(scope: Scope, receive: Receive, send: Send) -> None:  # noqa: ARG001  (an ASGI application)
    """Send the login page."""
    await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
    await send({"type": "http.response.body", "body": b"" if scope["method"] == "HEAD" else PAGE})
