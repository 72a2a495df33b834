// Dashboards for the tests.

import type { Browser, Page } from "playwright-core";
import { type Dashboard, newDashboard, type Panel } from "../src/dashboard-format.ts";
import { openConsole, signIn } from "./browser.ts";
import { TOKEN } from "./gateway.ts";

export const KEY = "console/dashboards/ops";

export const dashboardOf = (panels: Partial<Panel>[]): Dashboard => ({
  ...newDashboard("Operations"),
  panels: panels.map((panel, index) => ({ id: `p${index}`, title: `Panel ${index}`, ...(panel.promql === undefined && { sql: "SELECT 42" }), view: "table", width: 4, height: 3, ...panel })),
});

export const panelOf = (page: Page, name: string) => page.getByRole("article", { name, exact: true });

/** Follows a link to the dashboard of `KEY`, as somebody who still has to sign in. */
export async function openDashboard(browser: Browser, url: string, { token = TOKEN, more = "" } = {}) {
  const opened = await openConsole(browser, url);
  await opened.page.goto(`${url}/#dashboards?id=ops${more}`);
  await signIn(opened.page, token);
  return opened;
}
