// OIDC's authorization code flow with PKCE. The gateway calls the issuer, so the page connects to no other site.

import { sha256 } from "@noble/hashes/sha2.js";
import { randomBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { loginStep, Problem } from "./api.ts";
import { basePath, storageKey, toBase64 } from "./storage.ts";
import type { Login } from "./user.ts";

const PENDING_KEY = storageKey("pending sign-in");
const redirect_uri = location.origin + basePath;

interface Pending {
  state: string;
  code_verifier: string;
  /** The page that the user wanted to see. */
  hash: string;
}

const toBase64Url = (bytes: Uint8Array) => toBase64(bytes).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");

export async function leaveForIssuer() {
  const pending: Pending = { state: toBase64Url(randomBytes()), code_verifier: toBase64Url(randomBytes()), hash: location.hash };
  const code_challenge = toBase64Url(sha256(utf8ToBytes(pending.code_verifier)));
  const { url } = await loginStep<{ url: string }>({ step: "authorize", redirect_uri, state: pending.state, code_challenge });
  sessionStorage.setItem(PENDING_KEY, JSON.stringify(pending));
  location.assign(url);
}

/** Undefined unless the issuer has just sent the user back. */
export async function returnFromIssuer(): Promise<Login | undefined> {
  const given = new URLSearchParams(location.search);
  if (!given.has("state")) return undefined;
  const pending = JSON.parse(sessionStorage.getItem(PENDING_KEY) ?? "null") as Pending | null;
  sessionStorage.removeItem(PENDING_KEY);
  history.replaceState(undefined, "", location.pathname + (pending?.hash ?? ""));
  if (pending?.state !== given.get("state")) throw new Problem({ status: 0, detail: "This sign-in was not begun in this browser tab. Try again." });
  if (given.has("error")) throw new Problem({ status: 0, detail: `The issuer has refused: ${given.get("error_description") ?? given.get("error")}` });
  return loginStep({ step: "code", redirect_uri, code: given.get("code"), code_verifier: pending.code_verifier });
}
