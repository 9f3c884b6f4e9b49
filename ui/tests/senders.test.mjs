// The page Senders: with a large fleet that is made up, and before a real server. With SHOTS, a folder, it takes pictures.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { ODD_TEXTS } from './lab/exporter.mjs';
import { Narthex } from './lab/narthex.mjs';
import { describePage, DESKTOP, isWiderThanScreen, PHONE, see, until } from './lab/page-test.mjs';
import { remoteWrite } from './lab/remote-write.mjs';
import { manyRules, startStubServer } from './lab/stub-server.mjs';

const HELD = 'The site {cluster="<b>eu</b>"} is silent.';
const REFUSALS = [
  { reason: 'removed_token', message: 'the token was removed from the tenants file', ageSeconds: 3 },
  { reason: 'max_samples_per_second', message: 'tenant "shops" is above its max_samples_per_second', ageSeconds: 9 },
  { reason: 'too_old', message: ODD_TEXTS.markup, ageSeconds: 900 },
];

function fleet() {
  const sites = Array.from({ length: 1000 }, (_, i) => ({
    labels: { cluster: `shop-${i}`, region: ['eu-west', 'us-east'][i % 2] },
    selector: `up{cluster="shop-${i}"}`,
    state: ['silent', 'silent', 'late'][i] ?? 'current',
    newest: Date.now() / 1000,
    lagSeconds: [1400, 184, 420][i] ?? 10 + (i % 7),
    intervalSeconds: 15,
    targets: 12 + (i % 90),
    hint: i === 4 ? ODD_TEXTS.markup : null,
  }));
  const connections = Array.from({ length: 5000 }, (_, i) => ({
    state: ['refused', 'delayed'][i] ?? 'writing',
    address: `10.4.${i >> 8}.${i & 255}`,
    userAgent: i === 4 ? ODD_TEXTS.markup : 'Prometheus/3.14.0',
    token: `shop-${i % 1000}`,
    idleSeconds: i % 5,
    samplesPerSecond: i && 40_000 / i,
    refusals: REFUSALS[i] ? { [REFUSALS[i].reason]: 1200 } : {},
    lastRefusal: REFUSALS[i] ?? null,
    nodes: ['querier-1'],
  }));
  return { siteLabels: ['cluster', 'region'], sites, connections };
}

function rulesWithHeldAlert() {
  const [group] = manyRules().groups;
  group.rules[3].alerts[0].heldBecause = HELD;
  return { groups: [group] };
}

async function start() {
  const server = await startStubServer({
    'status/senders': fleet,
    rules: rulesWithHeldAlert,
    query: () => ({ resultType: 'vector', result: [{ metric: {}, value: [0, '7'] }] }),
    targets: () => ({ activeTargets: [{ health: 'down' }] }),
  });
  return { server, url: `http://127.0.0.1:${server.address().port}/` };
}

const check = describePage(start, ({ server }) => server.close());

const rows = (page, name) => page.getByRole('treegrid', { name }).locator('.body .row');

async function look(page, name) {
  assert.equal(await isWiderThanScreen(page), false, `${name} is too wide`);
  assert.notEqual(await page.title(), 'pwned');
  if (process.env.SHOTS)
    await page.screenshot({ path: `${process.env.SHOTS}/${name}-${page.viewportSize().width}.png` });
}

for (const screen of [DESKTOP, PHONE]) {
  const run = async (page, { url }) => {
    await page.goto(`${url}senders`);
    await see(page, '3 of 1,000 sites are overdue.');
    await see(page, 'Samples of 1 connection are rejected. 1 connection has to retry.');
    await page.evaluate(readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'));
    assert.deepEqual((await page.evaluate(() => window.axe.run())).violations, []);
    await look(page, 'senders');
    await page.getByRole('button', { name: 'Show all 5,000 connections' }).click();
    await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
    await see(page, '10.4.19.135');
    assert.ok((await rows(page, 'Connections').count()) < 200);
    await page.getByRole('link', { name: /^Senders 3/ }).waitFor();
    await page.getByRole('searchbox').fill('rejected');
    await see(page, '1 of 5,000');
    await page.getByRole('searchbox').fill('{cluster="shop-0"}');
    await see(page, '0 of 5,000');
    assert.equal(await rows(page, 'Sites').getByText('Silent').count(), 1);
    await page.getByRole('searchbox').fill('shop-0');
    await see(page, '5 of 5,000');
    await rows(page, 'Sites').getByText('Silent').click();
    await rows(page, 'Connections').getByText('Rejected').click();
    await see(page, '1,200 requests for removed_token');
    await look(page, 'senders-filtered');
    const target = new URL(await rows(page, 'Sites').getByRole('link').getAttribute('href'), url);
    assert.equal(target.searchParams.get('g0.expr'), 'up{cluster="shop-0"}');
  };
  check(`finds one of 1,000 sites and 5,000 connections, at ${screen.viewport.width} pixels`, run, screen);
}

check('a kept alert says why, and the badge of Targets leaves out the targets of sites', async (page, { url }) => {
  await page.goto(`${url}alerts`);
  await page.getByRole('link', { name: 'Targets 1 down', exact: true }).waitFor();
  await page.getByRole('link', { name: 'Senders 3 overdue' }).waitFor();
  await page.getByText('checkoutSlow3', { exact: true }).click();
  await rows(page, 'Alerts').getByText('Held', { exact: true }).click();
  await see(page, HELD);
  await look(page, 'kept-alert');
  await page.setViewportSize({ width: 768, height: 860 });
  await page.getByRole('link', { name: 'Senders' }).click();
  await see(page, '10.4.0.0');
  await look(page, 'senders');
});

check('a real server shows a site, and why its samples are rejected', async (page) => {
  const narthex = await Narthex.start({ configuration: () => '{}' });
  try {
    await page.goto(`${narthex.url}senders`);
    await see(page, 'There are no senders.');
    await look(page, 'no-senders');
    const up = { __name__: 'up', cluster: 'eu', job: 'node', instance: 'a' };
    await until(async () => {
      await remoteWrite(narthex.api, [[up, 0]], { 'user-agent': 'good' });
      return (await (await fetch(`${narthex.api}/api/v1/status/senders`)).json()).data.sites.length;
    }, 90_000);
    await remoteWrite(narthex.api, [[up, 0, 1000]], { 'user-agent': 'bad' });
    await page.reload();
    await page.getByRole('row', { name: /^Current cluster eu/ }).waitFor();
    await page.getByRole('row', { name: /^Rejected 127.0.0.1 bad/ }).click();
    await see(page, '1 request for too_old');
    await look(page, 'real-senders');
    await page.goto('about:blank');
  } finally {
    await narthex.remove();
  }
});
