// The query languages, and the control that chooses one.

import type { VNode } from "preact";

export const LANGUAGES = { sql: "SQL", promql: "PromQL" };
export type Language = keyof typeof LANGUAGES;

export interface Query {
  language: Language;
  text: string;
}

export function LanguageChoice({ language, onChange }: { language: Language; onChange(language: Language): void }): VNode {
  return (
    <div class="segments" role="group" aria-label="Language">
      {(Object.keys(LANGUAGES) as Language[]).map((name) => (
        <button key={name} type="button" aria-pressed={language === name} onClick={() => name !== language && onChange(name)}>{LANGUAGES[name]}</button>
      ))}
    </div>
  );
}
