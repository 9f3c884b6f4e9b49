// Tests in a browser. Each gets a page of its own; what holds for every page is checked after each.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { launchBrowser } from './browser.mjs';

/** Generous, because only a failing test waits this long, and a busy machine must not fail one. */
const WAIT_MS_MAX = 60_000;

export const DESKTOP = { viewport: { width: 1280, height: 860 } };
export const PHONE = { viewport: { width: 360, height: 740 }, isMobile: true, hasTouch: true };

/**
 * `start()` gives the server, with its address as `url`; `run(page, server)` is the test. Call it once in a file: all
 * tests share the browser and the server.
 */
export function describePage(start, stop) {
  let browser;
  let server;
  before(async () => {
    [browser, server] = await Promise.all([launchBrowser(), start()]);
  });
  after(async () => {
    await browser?.close();
    if (server) await stop(server);
  });
  return (name, run, options = DESKTOP) =>
    test(name, async () => {
      const context = await browser.newContext(options);
      const page = await context.newPage();
      page.setDefaultTimeout(WAIT_MS_MAX);
      const complaints = watch(page);
      try {
        await run(page, server);
      } finally {
        // A refresh may be in the handler of a route, which fails when the page closes.
        await page.unrouteAll({ behavior: 'ignoreErrors' });
        await context.close();
      }
      assert.deepEqual(complaints, []);
    });
}

/** Errors of scripts, what the content security policy forbade, and requests that leave the server of the page. */
function watch(page) {
  const complaints = [];
  page.on('pageerror', (error) => complaints.push(error.message));
  page.on('console', (message) => {
    const isFailedRequest = message.text().startsWith('Failed to load resource');
    if (message.type() === 'error' && !isFailedRequest) complaints.push(message.text());
  });
  page.on('request', (request) => {
    const { origin, protocol } = new URL(request.url());
    const isOwn = protocol === 'data:' || origin === new URL(page.url()).origin;
    if (!isOwn && !request.isNavigationRequest()) complaints.push(`left the server: ${request.url()}`);
  });
  return complaints;
}

/** The address of an expression on the Query page. */
export function queryPath(expression, parameters = {}) {
  const search = new URLSearchParams({ 'g0.expr': expression });
  for (const [name, value] of Object.entries(parameters)) search.set(`g0.${name}`, value);
  return `query?${search}`;
}

/** Waits until the text stands on the page. */
export async function see(page, text) {
  await page.getByText(text).first().waitFor();
}

export async function seeGraph(page, count = 1) {
  await page.waitForFunction((n) => document.querySelectorAll('.uplot canvas').length >= n, count);
}

export async function isWiderThanScreen(page) {
  return page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
}

export async function hasResult({ api }, expression) {
  const response = await fetch(`${api}/api/v1/query?query=${encodeURIComponent(expression)}`);
  return (await response.json()).data.result.length > 0;
}

/** Presses a button that copies, and returns the text. */
export async function copy(page, name) {
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  // A test may take `writeText` away.
  await page.evaluate(() => navigator.clipboard.writeText?.(''));
  await page.getByRole('button', { name }).click();
  const read = () => page.evaluate(() => navigator.clipboard.readText());
  await until(read);
  return read();
}

/** Waits until `isTrue()` says so. */
export async function until(isTrue, msMax = WAIT_MS_MAX) {
  for (const end = Date.now() + msMax; !(await isTrue());) {
    if (Date.now() > end) throw new Error(`not true after ${msMax} ms: ${isTrue}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}
