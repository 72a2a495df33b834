// Asks for a password or a token, and offers single sign-on.

import { useEffect, useState } from "preact/hooks";
import { asProblem, getJson, type Problem, request } from "./api.ts";
import { Logo } from "./icon.tsx";
import type { User } from "./role.ts";
import { leaveForIssuer, returnFromIssuer } from "./single-sign-on.ts";
import { toBase64 } from "./storage.ts";
import { useFetched } from "./use-fetched.ts";
import { type Login, signIn } from "./user.ts";

const fetchUser = async (token: string) => (await (await request("v1/user", {}, token)).json()) as User;

export function SignIn() {
  const issuer = useFetched(() => getJson<{ issuer: string | null }>("v1/login")).value?.issuer;
  const [name, setName] = useState("");
  const [text, setText] = useState("");
  const [previous, setPrevious] = useState<string>();
  const [refusal, setRefusal] = useState<Problem>();
  const refuse = (error: unknown) => setRefusal(asProblem(error));
  const enterAs = async (login: Login) => {
    const key = (await fetchUser(login.token)).storage_key;
    signIn(key ?? login.token, previous?.trim() ?? "", key ? login : undefined);
  };
  useEffect(() => void returnFromIssuer().then((login) => login && enterAs(login)).catch(refuse), []);
  const enter = async (event: Event) => {
    event.preventDefault();
    const token = name.trim() ? `basic.${toBase64(new TextEncoder().encode(`${name.trim()}:${text}`))}` : text.trim();
    const problem = await enterAs({ token }).then(() => undefined, asProblem);
    // A token opens its stored work even while the gateway does not answer.
    if (problem && problem.code !== "unauthorized" && !name.trim()) signIn(token, previous?.trim() ?? "");
    else setRefusal(problem);
  };
  return (
    <main class="signin">
      <form onSubmit={(event) => void enter(event)}>
        <h1><Logo /></h1>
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
        {refusal && <p class="wrong" role="alert">{refusal.message}</p>}
        {previous !== undefined && (
          <label>
            Previous token, to keep its tabs and history
            <input type="password" value={previous} autocomplete="off" onInput={(event) => setPrevious(event.currentTarget.value)} />
          </label>
        )}
        <button class="primary">Open</button>
        <p id="token-help" class="dim">
          It stays in this browser tab and is forgotten with it. <code>raftduck dev</code> prints its token; on Kubernetes it is
          in the Secret <code>NAME-tokens</code>.
        </p>
        {previous === undefined && <button type="button" class="quiet" onClick={() => setPrevious("")}>My token was replaced</button>}
      </form>
    </main>
  );
}
