// What a user does with PromQL, for the tests.

import type { Locator, Page } from "playwright-core";

export const editorOf = (page: Page): Locator => page.getByRole("textbox", { name: "PromQL" });

export const switchToPromQL = (page: Page): Promise<void> => page.getByRole("button", { name: "PromQL", exact: true }).click();

export async function runPromQL(page: Page, text: string): Promise<void> {
  // When text replaces coloured text, Chromium tries to keep the colour with a style that the page's policy blocks.
  await editorOf(page).press("Control+a");
  await page.keyboard.press("Delete");
  await editorOf(page).fill(text);
  await page.keyboard.press("Control+Enter");
}

/** Types at the cursor, and chooses one of the suggestions. */
export async function complete(page: Page, typed: string, choice: string): Promise<void> {
  await page.keyboard.type(typed);
  await page.locator(".cm-tooltip-autocomplete:not(.cm-tooltip-autocomplete-disabled) .cm-completionLabel").getByText(choice, { exact: true }).click();
}
