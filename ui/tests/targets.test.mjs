// Where did it go? The page Targets before a real server. With SHOTS, a folder, it also takes pictures.
import assert from 'node:assert/strict';
import http from 'node:http';
import { test } from 'node:test';
import { ODD_TEXTS } from './lab/exporter.mjs';
import { loadModule } from './lab/load-module.mjs';
import { Narthex } from './lab/narthex.mjs';
import { describePage, DESKTOP, isWiderThanScreen, PHONE, see, until } from './lab/page-test.mjs';

const { causeOf } = await loadModule('src/targets/scrape-error.ts');

const DROPPED = 15_000;
const good = Array.from({ length: 600 }, (_, i) => `good{i="${i}"} 1\n`).join('');
const RESPONSES = {
  '/hyphen': [200, `${good}queue-depth 1\n`],
  '/broken': [500, ODD_TEXTS.markup],
  '/lossy': [200, `${good}good{i="7"} 2\ngo_threads 9\nold{text="<b>not bold</b>"} 1 1000\n`],
};

let exporter;

async function start() {
  exporter = http.createServer((request, response) => {
    const [status, body] = RESPONSES[request.url];
    response.writeHead(status, { 'content-type': 'text/plain; version=0.0.4' }).end(body);
  });
  await new Promise((resolve) => exporter.listen(0, '127.0.0.1', resolve));
  const address = `127.0.0.1:${exporter.address().port}`;
  const ofPath = (name) => ({ job_name: name, metrics_path: `/${name}`, static_configs: [{ targets: [address] }] });
  const ofFile = (name) => ({ job_name: name, file_sd_configs: [{ files: [`${name}.json`] }] });
  const configuration = {
    global: { scrape_interval: '2s' },
    scrape_configs: [
      ofPath('hyphen'),
      ofPath('broken'),
      { ...ofPath('lossy'), metric_relabel_configs: [{ action: 'drop', source_labels: ['__name__'], regex: 'go_.*' }] },
      ofFile('payments'),
      ofFile('billing'),
      { ...ofFile('pods'), relabel_configs: [{ action: 'keep', source_labels: ['scrape'], regex: 'true' }] },
    ],
  };
  const pods = Array.from({ length: DROPPED }, (_, i) => ({ targets: [address], labels: { pod: `pod-${i}` } }));
  const narthex = await Narthex.start({
    configuration: () => JSON.stringify(configuration),
    files: {
      'billing.json': JSON.stringify([{ targets: [`http://${address}/m`] }]),
      'pods.json': JSON.stringify(pods),
    },
    flags: ['--web.enable-admin-api'],
  });
  await until(async () => {
    const { data } = await (await fetch(`${narthex.api}/api/v1/targets?state=active&details=true`)).json();
    return data.jobs.pods?.found === DROPPED && data.activeTargets.filter(({ details }) => details).length === 3;
  }, 60_000);
  return narthex;
}

const check = describePage(start, async (narthex) => {
  exporter.close();
  exporter.closeAllConnections();
  await narthex.remove();
});

async function look(page, name) {
  assert.equal(await isWiderThanScreen(page), false, `${name} is too wide`);
  assert.notEqual(await page.title(), 'pwned');
  if (!process.env.SHOTS) return;
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme });
    const path = `${process.env.SHOTS}/${name}-${page.viewportSize().width}-${colorScheme}.png`;
    await page.screenshot({ path, fullPage: true });
  }
}

async function openTarget(page, url, job) {
  await page.goto(`${url}targets?search=job=${job}`);
  await page.getByRole('row', { name: '127.0.0.1' }).click();
}

test('an error without a known kind gets no advice', () => {
  for (const [lastError, lastErrorKind, name] of [
    ['Get "http://a/timeout": connection refused', undefined, 'connection refused'],
    ['something new', 'new', 'something new'],
  ])
    assert.deepEqual(causeOf({ lastError, details: { lastErrorKind } }), { name, advice: '' });
});

for (const [screen, options] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
  const checkOn = (name, run) => check(`${name}, on a ${screen}`, run, options);

  checkOn('lists jobs without targets, and says why', async (page, { url }) => {
    await page.goto(`${url}targets`);
    await see(page, '2 jobs may lack targets. Samples of 1 target are rejected.');
    await page.getByRole('row', { name: 'Discovery fails payments' }).click();
    await see(page, 'payments.json: no file of that name');
    await page.getByRole('row', { name: '1 rejected billing' }).click();
    await see(page, 'leave out the scheme and the path');
    await look(page, 'jobs');
    await page.getByRole('row', { name: 'No targets pods' }).click();
    await page.getByRole('link', { name: 'Relabeling has dropped 15,000.' }).click();
    await see(page, '1 to 50 of 15,000');
  });

  checkOn('shows which targets are covered for a silent scraper', async (page, { url }) => {
    await page.route('**/api/v1/targets?*', async (route) => {
      const json = await (await route.fetch()).json();
      for (const target of json.data.activeTargets.filter(({ scrapePool }) => scrapePool !== 'hyphen'))
        Object.assign(target, { scraper: 'node-1', details: { ...target.details, coveringFor: 'node-2' } });
      await route.fulfill({ json });
    });
    await openTarget(page, url, 'lossy');
    await see(page, 'The scraper node-2 is silent. Other scrapers cover 2 targets.');
    await see(page, 'Scraped by node-1, which covers for node-2.');
    await look(page, 'covering');
  });

  checkOn('fetches dropped targets in pages, and searches all of them', async (page, { url }) => {
    const sizes = [];
    await page.route('**/api/v1/targets?*', async (route) => {
      const response = await route.fetch();
      sizes.push((await response.body()).length);
      await route.fulfill({ response });
    });
    await page.goto(`${url}service-discovery`);
    await page.getByRole('button', { name: 'Next' }).click();
    await see(page, '51 to 100 of 15,000');
    await look(page, 'dropped');
    await page.locator('.filter').fill('-pod-14990 POD="pod-1499');
    await page.waitForFunction(() => document.querySelectorAll('.body .row').length === 10);
    await page.locator('.body .row').last().click();
    await see(page, 'drops the target');
    await page.locator('.detail').getByText('pod-14999').waitFor();
    assert.ok(sizes.length >= 3 && Math.max(...sizes) < 50_000, `${sizes}`);
  });

  checkOn('quotes the invalid line, and an error as text', async (page, { url }) => {
    await openTarget(page, url, 'broken');
    await see(page, 'HTTP error 500.');
    await see(page, ODD_TEXTS.markup);
    await openTarget(page, url, 'hyphen');
    await see(page, 'Line 601 of the response');
    assert.equal(await page.locator('.response pre').textContent(), 'queue-depth 1');
    assert.equal(await page.getByText('login page').count(), 0);
    await page.getByRole('button', { name: 'Show the next scrape' }).click();
    await page.getByRole('radio', { name: 'Discarded 600' }).waitFor();
    await look(page, 'invalid');
  });

  checkOn('shows refused samples, and the fate of each line of the next scrape', async (page, { url }) => {
    await openTarget(page, url, 'lossy');
    await see(page, '1 sample of the last scrape rejected: the timestamp is too old.');
    await page.getByRole('button', { name: 'Show the next scrape' }).click();
    await see(page, 'because the series already has a value for this time');
    await see(page, 'old{text="<b>not bold</b>"} 1 1000');
    await look(page, 'refused');
    await page.getByRole('radio', { name: 'Dropped 1', exact: true }).click();
    await see(page, 'by rule 1 of metric_relabel_configs: drop __name__ =~ go_.*');
    await page.getByRole('radio', { name: 'Stored 600' }).click();
    await see(page, 'The first 500 of 600 are listed.');
    await page.getByLabel('Only lines that contain').fill('"599"');
    await page.keyboard.press('Enter');
    await see(page, 'as {__name__="good", i="599", instance=');
  });
}
