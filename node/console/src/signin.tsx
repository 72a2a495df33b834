// Asks for the token if the gateway requires one.

import { useState } from "preact/hooks";
import { type Problem, setToken } from "./api.ts";
import { catalogProblem, refreshCatalog } from "./catalog.ts";
import { Logo } from "./icon.tsx";

export function SignIn({ problem }: { problem: Problem }) {
  const [text, setText] = useState("");
  const [tried, setTried] = useState(false);
  const enter = async (event: Event) => {
    event.preventDefault();
    setToken(text.trim());
    await refreshCatalog();
    setTried(true);
    if (catalogProblem.value?.code === "unauthorized") setToken("");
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
            aria-invalid={tried}
            aria-describedby="token-help"
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
        {tried && <p class="wrong" role="alert">{problem.message}</p>}
        <button class="primary">Open</button>
        <p id="token-help" class="dim">
          It stays in this browser tab and is forgotten with it. <code>raftduck dev</code> prints its token; on Kubernetes it is
          in the Secret <code>NAME-tokens</code>.
        </p>
      </form>
    </main>
  );
}
