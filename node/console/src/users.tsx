// Shows users and roles with their grants and tokens, and creates and locks users.

import { useState } from "preact/hooks";
import { fetchRecords, quoteIdentifier, quoteText, runStatement } from "./api.ts";
import { Listing, toSeconds, useChange, withFields } from "./listing.tsx";
import { useFetched } from "./use-fetched.ts";

interface Role {
  name: string;
  kind: "user" | "oidc" | "role" | "built-in" | "tokens file";
  can_login: boolean;
  has_password: boolean;
  valid_until: string | null;
  member_of: string[];
  inherits: string[];
  oidc_groups: string[] | null;
}

const isPerson = (role: Role) => role.has_password || role.kind === "user" || role.kind === "oidc";

export function UsersPage() {
  const roles = useFetched(() => fetchRecords<Role>("FROM raftduck.roles ORDER BY kind IN ('built-in', 'tokens file'), name"));
  const [opened, setOpened] = useState<Role>();
  const [refusal, change] = useChange(() => roles.retry());
  const create = withFields((field, form) => {
    const membership = field("role") && `IN ROLE ${quoteIdentifier(field("role"))}`;
    change(runStatement(`CREATE USER ${quoteIdentifier(field("name").trim())} PASSWORD ${quoteText(field("password"))} ${membership}`).then(() => form.reset()));
  });
  const toggle = ({ name, can_login }: Role) => change(runStatement(`ALTER ROLE ${quoteIdentifier(name)} ${can_login ? "NOLOGIN" : "LOGIN"}`));
  return (
    <main class="cluster">
      <h1 class="sr">Users</h1>
      {refusal}
      {opened ? <Details role={opened} onClose={() => setOpened(undefined)} /> : (
        <Listing
          title="Users and roles"
          fetched={roles}
          columns={{
            "Name": (role) => <button type="button" onClick={() => setOpened(role)}>{role.name}</button>,
            "Kind": (role) => (isPerson(role) && !role.can_login ? "locked" : role.kind),
            "Member of": (role) => role.member_of.join(", "),
            "OIDC groups": (role) => role.oidc_groups?.join(", "),
            "Valid until": (role) => toSeconds(role.valid_until),
            "Login": (role) => isPerson(role) && <button type="button" onClick={() => toggle(role)}>{role.can_login ? "Lock" : "Unlock"}</button>,
          }}
        >
          <form onSubmit={create}>
            <input name="name" aria-label="Name" placeholder="Name" required autocomplete="off" />
            <input name="password" aria-label="Password" placeholder="Password" type="password" required autocomplete="new-password" />
            <select name="role" aria-label="Role">
              <option value="">No role</option>
              {roles.value?.filter((role) => !role.can_login && !isPerson(role)).map(({ name }) => <option key={name}>{name}</option>)}
            </select>
            <button class="primary">Create user</button>
          </form>
        </Listing>
      )}
    </main>
  );
}

function Details({ role: { name, inherits }, onClose }: { role: Role; onClose: () => void }) {
  const grants = useFetched(() => fetchRecords<Record<string, string>>(`
    SELECT kind, object, column_name, grantee, string_agg(privilege, ', ' ORDER BY privilege) AS privileges FROM raftduck.grants
    WHERE grantee IN (${[name, ...inherits].map(quoteText).join()}) GROUP BY ALL ORDER BY ALL`));
  const tokens = useFetched(() => fetchRecords<Record<"name" | "created_at" | "expires_at", string>>(`FROM raftduck.tokens WHERE user_name = ${quoteText(name)}`));
  const [refusal, change] = useChange(() => tokens.retry());
  const drop = (token: string) => confirm(`Drop the token ${token}?`) && change(runStatement(`DROP TOKEN ${quoteIdentifier(token)} FOR ${quoteIdentifier(name)}`));
  return (
    <>
      <Listing
        title={`Grants of ${name}`}
        fetched={grants}
        columns={{ On: (it) => `${it.kind} ${it.object}`, Column: (it) => it.column_name, Privileges: (it) => it.privileges, Through: (it) => it.grantee }}
      >
        <button type="button" onClick={onClose}>All users</button>
      </Listing>
      {refusal}
      <Listing
        title="API tokens"
        fetched={tokens}
        columns={{
          Name: (it) => it.name,
          Created: (it) => toSeconds(it.created_at),
          Expires: (it) => toSeconds(it.expires_at) ?? "never",
          Action: (it) => <button type="button" onClick={() => drop(it.name)}>Drop</button>,
        }}
      />
    </>
  );
}
