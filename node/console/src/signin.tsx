// Asks for a password or a token, and offers single sign-on.

import { useEffect, useState } from "preact/hooks";
import { asProblem, getJson, JSON_HEADERS, keepInMemory, type Problem, type QueryResult, request } from "./api.ts";
import { Logo } from "./icon.tsx";
import { newId } from "./id.ts";
import type { User } from "./role.ts";
import { leaveForIssuer, returnFromIssuer } from "./single-sign-on.ts";
import { toBase64 } from "./storage.ts";
import { useFetched } from "./use-fetched.ts";
import { leaveNotice, type Login, notice, PASSWORD_TOKEN, signIn, storeUser, token as pageKey } from "./user.ts";

const fetchUser = async (token: string) => (await (await request("v1/user", {}, token)).json()) as User;

/** A closed browser tab leaves its token behind. Expired ones do not count towards a user's limit. */
const TOKEN_LIFE = "12 hours";
const EXCHANGE_MILLIS = 10_000;

/** Exchanges a password for an API token, as `raftduck login` does. */
async function createToken(password: string): Promise<Login> {
  const name = `console_${newId()}`;
  const body = JSON.stringify({ sql: `CREATE TOKEN ${name} VALID FOR '${TOKEN_LIFE}'` });
  const response = await request("v1/sql", { method: "POST", headers: JSON_HEADERS, body, signal: AbortSignal.timeout(EXCHANGE_MILLIS) }, password);
  return { name, token: ((await response.json()) as QueryResult).rows[0]![0] as string };
}

/** `onEntered` is for a sign-in that does not load the page anew. */
export function SignIn({ onEntered }: { onEntered: () => void }) {
  const issuer = useFetched(() => getJson<{ issuer: string | null }>("v1/login")).value?.issuer;
  const [name, setName] = useState(notice?.user ?? "");
  const [isPageOnly, setPageOnly] = useState(Boolean(notice?.user));
  const [text, setText] = useState("");
  const [previous, setPrevious] = useState<string>();
  const [refusal, setRefusal] = useState<Problem>();
  const refuse = (error: unknown) => setRefusal(asProblem(error));
  const former = previous?.trim() ?? "";
  const enterWithPassword = async (password: string, user: string, key: string) => {
    let reason = "";
    if (!isPageOnly) {
      try {
        return signIn(key, former, await createToken(password));
      } catch (error) {
        reason = `No token could be created: ${asProblem(error).message.replace(/\.$/, "")}. `;
      }
    }
    // Only a page load opens a user's stored work, and the password does not survive that.
    if (key !== pageKey) {
      leaveNotice({ user, message: `${reason}Enter your password once more. It is kept only until this page is reloaded.` });
      return signIn(key, former, { token: "" });
    }
    storeUser(key, former, { token: "" });
    keepInMemory(password);
    onEntered();
  };
  const enterAs = async (login: Login) => {
    const { name: user, credential, storage_key: key } = await fetchUser(login.token);
    if (key && credential === "password") return enterWithPassword(login.token, user, key);
    // A token is also accepted as its user's password.
    const token = login.token.startsWith(PASSWORD_TOKEN) ? text.trim() : login.token;
    signIn(key ?? token, former, key ? { ...login, token } : undefined);
  };
  useEffect(() => void returnFromIssuer().then((login) => login && enterAs(login)).catch(refuse), []);
  const enter = async (event: Event) => {
    event.preventDefault();
    const token = name.trim() ? PASSWORD_TOKEN + toBase64(new TextEncoder().encode(`${name.trim()}:${text}`)) : text.trim();
    const problem = await enterAs({ token }).then(() => undefined, asProblem);
    // A token opens its stored work even while the gateway does not answer.
    if (problem && problem.code !== "unauthorized" && !token.startsWith(PASSWORD_TOKEN)) signIn(token, former);
    else setRefusal(problem);
  };
  return (
    <main class="signin">
      <form onSubmit={(event) => void enter(event)}>
        <h1><Logo /></h1>
        {notice && !refusal && <p role="alert">{notice.message}</p>}
        {issuer && <button type="button" class="primary" onClick={() => void leaveForIssuer().catch(refuse)}>Sign in with {new URL(issuer).hostname}</button>}
        <label>
          User
          <input value={name} placeholder="Empty for a token" autocomplete="username" autocapitalize="none" onInput={(event) => setName(event.currentTarget.value)} />
        </label>
        <label>
          {name ? "Password" : "Token"}
          <input
            type="password"
            value={text}
            required
            autofocus
            autocomplete={name ? "current-password" : "off"}
            aria-invalid={refusal !== undefined}
            aria-describedby="token-help"
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
        {name && (
          <label class="check">
            <input type="checkbox" checked={isPageOnly} onChange={(event) => setPageOnly(event.currentTarget.checked)} />
            This page only, to manage my credentials
          </label>
        )}
        {refusal && <p class="wrong" role="alert">{refusal.message}</p>}
        {previous !== undefined && (
          <label>
            Previous token, to keep its tabs and history
            <input type="password" value={previous} autocomplete="off" onInput={(event) => setPrevious(event.currentTarget.value)} />
          </label>
        )}
        <button class="primary">Open</button>
        <p id="token-help" class="dim">
          A password is never stored. A token stays in this browser tab and is forgotten with it. <code>raftduck dev</code> prints
          its token; on Kubernetes it is in the Secret <code>NAME-tokens</code>.
        </p>
        {previous === undefined && <button type="button" class="quiet" onClick={() => setPrevious("")}>My token was replaced</button>}
      </form>
    </main>
  );
}
