// What the browser stores. A user's work is encrypted with their token, so that the next user cannot read it.

import { xchacha20poly1305 } from "@noble/ciphers/chacha.js";
import { managedNonce } from "@noble/ciphers/utils.js";
import { hmac } from "@noble/hashes/hmac.js";
import { pbkdf2 } from "@noble/hashes/pbkdf2.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";

/** The page is the gateway's `/`, so all other paths are relative to the page's own, whatever prefix a proxy adds. */
export const basePath = location.pathname.replace(/\/?$/, "/");

/** The key of a stored value. It includes the path, since other consoles may be served by the same host. */
export const storageKey = (name: string) => `raftduck${basePath}${name}`;

/** Slows down the guessing of a token from what is stored. Each page load waits for it. */
const KEY_ROUNDS = 10_000;

export function toBase64(bytes: Uint8Array): string {
  let text = "";
  for (let from = 0; from < bytes.length; from += 8192) text += String.fromCharCode(...bytes.subarray(from, from + 8192));
  return btoa(text);
}

/** The values of one token. Those without a token are not encrypted. */
export class Vault {
  readonly #prefix: string;
  readonly #secret?: Uint8Array;

  constructor(token: string) {
    // Not the browser's own cryptography, which pages without HTTPS lack.
    if (token) this.#secret = pbkdf2(sha256, token, `raftduck ${location.host}`, { c: KEY_ROUNDS, dkLen: 64 });
    this.#prefix = storageKey(token ? `user ${this.digest("")} ` : "");
  }

  /** Stands for a text in a name, since names are not encrypted. */
  digest(text: string): string {
    return bytesToHex(hmac(sha256, this.#secret?.subarray(32) ?? new Uint8Array(), utf8ToBytes(text))).slice(0, 32);
  }

  key(name: string): string {
    return this.#prefix + name;
  }

  /** The names in `store` that begin with `start`. */
  names(store: Storage, start: string): string[] {
    return Object.keys(store).filter((key) => key.startsWith(this.key(start))).map((key) => key.slice(this.#prefix.length));
  }

  /** Undefined if the value is missing or damaged. */
  read<T>(store: Storage, name: string): T | undefined {
    try {
      const text = store.getItem(this.key(name));
      if (text === null) return undefined;
      const bytes = this.#cipher()?.decrypt(Uint8Array.from(atob(text), (byte) => byte.charCodeAt(0)));
      return JSON.parse(bytes ? new TextDecoder().decode(bytes) : text) ?? undefined;
    } catch {
      return undefined;
    }
  }

  /** Reads a value and removes it. */
  take<T>(store: Storage, name: string): T | undefined {
    const value = this.read<T>(store, name);
    store.removeItem(this.key(name));
    return value;
  }

  write(stores: Storage[], name: string, value: unknown) {
    const text = JSON.stringify(value ?? null);
    const bytes = this.#cipher()?.encrypt(utf8ToBytes(text));
    const stored = bytes ? toBase64(bytes) : text;
    try {
      for (const store of stores) store.setItem(this.key(name), stored);
    } catch {
      // The storage is full or forbidden.
    }
  }

  #cipher() {
    return this.#secret && managedNonce(xchacha20poly1305)(this.#secret.subarray(0, 32));
  }
}

/** For the browser's own settings, and the work on a gateway without tokens. */
export const openVault = new Vault("");
