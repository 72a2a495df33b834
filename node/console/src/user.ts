// Who is signed in. A page has one token for its whole life, and is loaded anew for another, so that nothing in its
// memory reaches the next user.

import { basePath, openVault, storageKey, Vault } from "./storage.ts";

const TOKEN_KEY = storageKey("token");
const LOGIN_KEY = storageKey("login");
const PREVIOUS_TOKEN_KEY = storageKey("previous token");
const NOTICE_KEY = storageKey("sign-in notice");
/** Changes with each sign-out. A browser tab keeps the value that it has signed in under. */
const SIGN_OUT_MARK = "signed out";
/** Begins a token that is a user's name and password. Such a token is never stored. */
export const PASSWORD_TOKEN = "basic.";

/** Stores the token for this browser tab only. */
function storeToken(token: string) {
  const owner = new Vault(token);
  removeToken();
  sessionStorage.setItem(TOKEN_KEY, token);
  owner.write([sessionStorage], SIGN_OUT_MARK, owner.read(localStorage, SIGN_OUT_MARK));
}

function clearCredentials() {
  for (const key of [TOKEN_KEY, LOGIN_KEY]) sessionStorage.removeItem(key);
}

/** Also revokes a token that the console has created. If that fails, the token still expires soon. */
function removeToken() {
  const login = storedLogin();
  clearCredentials();
  if (!login?.name) return;
  const headers = { authorization: `Bearer ${login.token}`, "content-type": "application/json" };
  const body = JSON.stringify({ sql: `DROP TOKEN ${login.name}` });
  // With keepalive, the request outlives the page.
  void fetch(`${basePath}v1/sql`, { method: "POST", headers, body, keepalive: true }).catch(() => undefined);
}

/** What a user's requests carry. Passwords and the issuer's tokens change, so a user's `token` is their storage key. */
export interface Login {
  token: string;
  /** In seconds since the Unix epoch. */
  expires?: number;
  refresh_token?: string | null;
  /** That of the API token which a password was exchanged for. */
  name?: string;
}

/** What the sign-in page says after the next page load. */
interface Notice {
  message: string;
  /** The user who is to repeat their password, for this page only. */
  user?: string;
}

export const notice = JSON.parse(sessionStorage.getItem(NOTICE_KEY) ?? "null") as Notice | null;
if (notice) sessionStorage.removeItem(NOTICE_KEY);
export const leaveNotice = (next: Notice) => sessionStorage.setItem(NOTICE_KEY, JSON.stringify(next));

export const storeLogin = (login: Login) => sessionStorage.setItem(LOGIN_KEY, JSON.stringify(login));
export const storedLogin = () => JSON.parse(sessionStorage.getItem(LOGIN_KEY) ?? "null") as Login | null;

/** Removes the token from this browser tab, and makes all others with the same one ask for a token. */
function forgetToken() {
  const stored = sessionStorage.getItem(TOKEN_KEY);
  if (stored) new Vault(stored).write([localStorage], SIGN_OUT_MARK, Date.now());
  removeToken();
}

/**
 * Takes the token from the link that `raftduck dev` prints. Browsers do not send the part after `#`, and it is removed
 * from the history here. Any website can contain such a link, so replacing another token needs the user's consent.
 */
function takeTokenFromUrl(): boolean {
  const found = /^#token=(.+)$/.exec(location.hash)?.[1];
  if (!found) return false;
  history.replaceState(undefined, "", location.pathname);
  const [given, stored] = [decodeURIComponent(found), sessionStorage.getItem(TOKEN_KEY)];
  if (stored && stored !== given && !confirm("Use the token of this link instead of the one that you signed in with?")) return false;
  if (stored !== given) forgetToken();
  storeToken(given);
  return true;
}
takeTokenFromUrl();

// Earlier releases stored passwords.
if ([storedLogin()?.token, sessionStorage.getItem(TOKEN_KEY)].some((stored) => stored?.startsWith(PASSWORD_TOKEN))) removeToken();

/** Whether the token was signed out in another browser tab, perhaps while this one was closed. */
const isSignedOut = (owner: Vault) => owner.read(localStorage, SIGN_OUT_MARK) !== owner.read(sessionStorage, SIGN_OUT_MARK);

function currentUser(): [string, Vault] {
  const stored = sessionStorage.getItem(TOKEN_KEY);
  const owner = stored && new Vault(stored);
  if (owner && !isSignedOut(owner)) return [stored, owner];
  if (owner) removeToken();
  return ["", openVault];
}

/** The token, which is empty if there is none, and the stored work of its user. */
export const [token, vault] = currentUser();

/** A link may have brought another token since the refused request was sent. */
export function forgetRefusedToken() {
  if (sessionStorage.getItem(TOKEN_KEY) !== token) return;
  // Each browser tab has a login of its own.
  if (storedLogin()) removeToken();
  else forgetToken();
}

function restart() {
  // The user's data must not stay on the screen, and no warning about unsaved work may keep it there.
  document.body.replaceChildren();
  addEventListener("beforeunload", (event) => event.stopImmediatePropagation(), true);
  location.reload();
}

/** `previous` is the same user's former token, whose work the new one takes over. */
export function storeUser(next: string, previous: string, login?: Login) {
  storeToken(next);
  if (login) storeLogin(login);
  if (previous && previous !== next) sessionStorage.setItem(PREVIOUS_TOKEN_KEY, previous);
}

export function signIn(next: string, previous: string, login?: Login) {
  storeUser(next, previous, login);
  restart();
}

/** Returns to the sign-in page, since the gateway no longer accepts the login. */
export function endLogin(refused: Login, reason: string) {
  // A link may have brought another token since the request was sent.
  if (storedLogin()?.token !== refused.token) return;
  clearCredentials();
  leaveNotice({ message: `Your session has ended: ${reason}. Sign in again to go on with your work.` });
  restart();
}

export function signOut() {
  forgetToken();
  leave();
}

function leave() {
  removeToken();
  // The address may name a dashboard.
  history.replaceState(undefined, "", location.pathname);
  restart();
}

/** The work that this user takes over: that of their previous token, and what was stored without one. */
export function takeInherited(): Vault[] {
  const previous = sessionStorage.getItem(PREVIOUS_TOKEN_KEY);
  sessionStorage.removeItem(PREVIOUS_TOKEN_KEY);
  return token ? [openVault, ...(previous ? [new Vault(previous)] : [])] : [];
}

/** Leaves the page as soon as its token is no longer that of the browser tab. */
export function followUser() {
  const check = () => {
    if (token && isSignedOut(vault)) leave();
  };
  addEventListener("storage", (event) => event.key === vault.key(SIGN_OUT_MARK) && check());
  // The Back button may bring the page back from memory.
  addEventListener("pageshow", (event) => {
    if (event.persisted && (sessionStorage.getItem(TOKEN_KEY) ?? "") !== token) restart();
    else check();
  });
  // A link with a token may also be opened in a tab that already shows the page.
  addEventListener("hashchange", () => takeTokenFromUrl() && restart());
}
