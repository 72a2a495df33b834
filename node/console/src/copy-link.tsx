// A button that copies the address of what is shown.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { copyToClipboard } from "./clipboard.ts";
import { Icon } from "./icon.tsx";

export function CopyLink({ hash, title, isQuiet }: { hash: string; title: string; isQuiet?: boolean }): VNode {
  const [copied, setCopied] = useState<string>();
  // Not `location.href`: a proxy may have put credentials into it.
  const url = location.origin + location.pathname + hash;
  const copy = () => copyToClipboard(url).then(() => setCopied(hash), () => prompt("The link", url));
  return (
    <button type="button" class={isQuiet ? "quiet" : ""} title={title} onClick={() => void copy()} onBlur={() => setCopied(undefined)}>
      <Icon name="link" /> <span aria-live="polite">{copied === hash ? "Copied" : "Copy link"}</span>
    </button>
  );
}
