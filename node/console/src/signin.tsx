// Asks for the token if the gateway requires one.

import { useState } from "preact/hooks";
import { asProblem, type Problem, request } from "./api.ts";
import { Logo } from "./icon.tsx";
import { signIn } from "./user.ts";

export function SignIn() {
  const [text, setText] = useState("");
  const [previous, setPrevious] = useState<string>();
  const [refusal, setRefusal] = useState<Problem>();
  const enter = async (event: Event) => {
    event.preventDefault();
    const problem = await request("v1/tables", {}, text.trim()).then(() => undefined, asProblem);
    if (problem?.code === "unauthorized") setRefusal(problem);
    else signIn(text.trim(), previous?.trim() ?? "");
  };
  return (
    <main class="signin">
      <form onSubmit={(event) => void enter(event)}>
        <h1><Logo /></h1>
        <label>
          Token
          <input
            type="password"
            value={text}
            required
            autofocus
            autocomplete="off"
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
