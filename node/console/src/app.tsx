// The root component: asks for the token if necessary, and shows the selected page.

import { computed, signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { ActivityPage } from "./activity.tsx";
import { inheritUnansweredWrites } from "./api.ts";
import { AuditPage } from "./audit.tsx";
import { BackupsPage } from "./backups.tsx";
import { catalogProblem, refreshCatalog } from "./catalog.ts";
import { ClusterPage } from "./cluster.tsx";
import { DashboardsPage } from "./dashboards.tsx";
import { Icon, Logo } from "./icon.tsx";
import { pendingFiles, queueFiles } from "./load.tsx";
import { ShortcutsDialog, shortcutsOpen } from "./shortcuts.tsx";
import { KeysPage } from "./keys.tsx";
import { QueryPage } from "./query.tsx";
import { QueuesPage } from "./queues.tsx";
import { hasRole, loadUser, mayLoad, mayRead, user } from "./role.ts";
import { SignIn } from "./signin.tsx";
import { SourcesPage } from "./sources.tsx";
import type { Vault } from "./storage.ts";
import { inheritTabs } from "./tabs.ts";
import { type Theme, theme } from "./theme.ts";
import { followUser, forgetRefusedToken, signOut, takeInherited } from "./user.ts";
import { UsersPage } from "./users.tsx";

/** The pages by URL fragment, up to its `?`. Any other fragment shows the first page. */
const PAGES: Record<string, [title: string, isOffered: () => boolean]> = {
  "#query": ["Query", () => true],
  "#dashboards": ["Dashboards", () => mayRead("read", "key prefix")],
  "#sources": ["Sources", () => mayRead("read", "source")],
  "#keys": ["Keys", () => mayRead("read", "key prefix")],
  "#queues": ["Queues", () => mayRead("read")],
  "#activity": ["Activity", () => true],
  "#cluster": ["Cluster", () => mayRead("monitor")],
  "#users": ["Users", () => user.value?.creates_roles ?? false],
  "#audit": ["Audit", () => hasRole("auditor")],
  "#backups": ["Backups", () => hasRole("admin")],
};
const fragment = signal(location.hash);
const page = computed(() => Object.keys(PAGES).find((name) => name === fragment.value.split("?")[0]) ?? "#query");
followUser();
addEventListener("hashchange", () => (fragment.value = location.hash));

/** Outlasts a `start` that ends at the sign-in page. */
const inherited: Vault[] = [];

/** Finds out whether the gateway accepts the token. */
async function start() {
  inherited.push(...takeInherited());
  await refreshCatalog();
  if (catalogProblem.value?.code === "unauthorized") return forgetRefusedToken();
  // Without an answer, the token may be a stranger's guess.
  if (catalogProblem.value && catalogProblem.value.code !== "forbidden") return;
  for (const vault of inherited) {
    inheritTabs(vault);
    inheritUnansweredWrites(vault);
  }
  await loadUser();
}

export function App() {
  const [isLoaded, setLoaded] = useState(false);
  useEffect(() => void (isLoaded || start().finally(() => setLoaded(true))), [isLoaded]);
  const problem = catalogProblem.value;
  // A gateway without tokens accepts all requests.
  if (!isLoaded) return null;
  if (problem?.code === "unauthorized") return <SignIn onEntered={() => setLoaded(false)} />;
  // The dialog for loading files is part of the query page. On a hidden page it would be open but invisible.
  const visiblePage = pendingFiles.value.length > 0 ? "#query" : page.value;
  return (
    <DropZone>
      <Header />
      <div class="page" hidden={visiblePage !== "#query"}>
        <QueryPage hash={fragment.value} />
      </div>
      {visiblePage === "#dashboards" && <DashboardsPage hash={fragment.value} />}
      {visiblePage === "#sources" && <SourcesPage />}
      {visiblePage === "#keys" && <KeysPage />}
      {visiblePage === "#queues" && <QueuesPage />}
      {visiblePage === "#activity" && <ActivityPage />}
      {visiblePage === "#cluster" && <ClusterPage />}
      {visiblePage === "#users" && <UsersPage />}
      {visiblePage === "#audit" && <AuditPage />}
      {visiblePage === "#backups" && <BackupsPage />}
      <ShortcutsDialog />
    </DropZone>
  );
}

const THEMES: Record<Theme, [Theme, string]> = {
  system: ["light", "Colours: system"],
  light: ["dark", "Colours: light"],
  dark: ["system", "Colours: dark"],
};

function Header() {
  const [next, label] = THEMES[theme.value];
  return (
    <header class="top">
      <Logo />
      <nav aria-label="Pages">
        {Object.entries(PAGES).map(([hash, [text, isOffered]]) => isOffered() && (
          <a key={hash} href={hash} aria-current={page.value === hash ? "page" : undefined}>{text}</a>
        ))}
      </nav>
      <span class="spring" />
      {user.value && <span class="who dim" title={`Roles: ${user.value.roles.join(", ") || "none"}`}>{user.value.name}</span>}
      <button type="button" class="quiet" onClick={() => (shortcutsOpen.value = true)} aria-label="Keyboard shortcuts" title="Keyboard shortcuts"><Icon name="keyboard" /></button>
      <button type="button" class="quiet" onClick={() => (theme.value = next)} aria-label={label} title={label}>
        <Icon name={theme.value} />
      </button>
      <button type="button" class="quiet" onClick={signOut} aria-label="Sign out" title="Sign out: forgets the token in all browser tabs"><Icon name="leave" /></button>
    </header>
  );
}

/** Accepts files that are dropped anywhere on the page. */
function DropZone({ children }: { children: preact.ComponentChildren }) {
  const [isDragging, setDragging] = useState(false);
  useEffect(() => {
    const carriesFile = (event: DragEvent) => mayLoad() && event.dataTransfer?.types.includes("Files");
    const drag = (event: DragEvent) => {
      if (!carriesFile(event)) return;
      event.preventDefault();
      setDragging(true);
    };
    const leave = (event: DragEvent) => {
      if (!event.relatedTarget) setDragging(false);
    };
    const drop = (event: DragEvent) => {
      if (!carriesFile(event)) return;
      event.preventDefault();
      setDragging(false);
      // Show the page on which the rows will appear.
      if (page.value !== "#query") location.hash = fragment.value = "#query";
      queueFiles(event.dataTransfer!.files);
    };
    addEventListener("dragover", drag);
    addEventListener("dragleave", leave);
    // In the capture phase, before the editor inserts the file's text.
    addEventListener("drop", drop, true);
    return () => {
      removeEventListener("dragover", drag);
      removeEventListener("dragleave", leave);
      removeEventListener("drop", drop, true);
    };
  }, []);
  return (
    <>
      {children}
      {isDragging && <div class="drop"><p>Drop the file to load it into a table</p></div>}
    </>
  );
}

