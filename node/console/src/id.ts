// Random ids. Not `crypto.randomUUID`, which pages without HTTPS lack.

export const newId = () => Array.from(crypto.getRandomValues(new Uint8Array(6)), (byte) => byte.toString(16).padStart(2, "0")).join("");
