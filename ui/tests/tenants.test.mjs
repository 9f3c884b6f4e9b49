// Tenants and HA pairs, before real servers.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { promisify } from 'node:util';
import {
  copy,
  DESKTOP,
  describePage,
  isWiderThanScreen,
  PHONE,
  queryPath,
  see,
  seeGraph,
  until,
} from './lab/page-test.mjs';
import { startReverseProxy } from './lab/reverse-proxy.mjs';
import { ODD_TENANT, ODD_TEXT, OPERATOR, startTenantServers, TOKENS, writeSamples } from './lab/tenant-servers.mjs';

const check = describePage(
  async () => {
    const servers = await startTenantServers();
    await writeSamples(servers);
    return servers;
  },
  (servers) => Promise.all(Object.values(servers).map((server) => server.remove())),
);

const tenantButton = (page) => page.locator('.tenant-bar > button');
const tenantInAddress = (page) => new URL(page.url()).searchParams.get('tenant');
const row = (page, name) => page.getByRole('row', { name }).first();
const part = (page, name) => page.getByRole('radio', { name });
const area = (page, name) => page.getByRole('navigation').getByRole('link', { name });

async function seeNo(page, text) {
  assert.equal(await page.getByText(text).count(), 0, `${text} is on the page`);
}

/** Collects the requests that the server refuses. */
function watchRefusals(page) {
  const refused = [];
  page.on('response', (response) => response.status() >= 400 && refused.push(new URL(response.url()).pathname));
  return refused;
}

async function enterToken(page, token) {
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
}

const asOperator = (page) => page.setExtraHTTPHeaders({ authorization: `Bearer ${TOKENS.operator}` });

check('finds one of 1,000 tenants, and keeps nothing of the previous one', async (page, { trusting: { url } }) => {
  await asOperator(page);
  await page.goto(url);
  await see(page, 'sold_dates');
  assert.equal(tenantInAddress(page), 'anonymous');
  await tenantButton(page).click();
  await see(page, '900 more');
  await page.keyboard.type('team-a');
  await page.keyboard.press('Enter');
  await see(page, 'sold_apples');
  await page.waitForSelector('.cm-content:focus');
  await page.keyboard.insertText('stock{fruit="apples"}');
  await page.keyboard.press('Enter');
  await seeGraph(page);
  await area(page, 'Query').click();
  await see(page, 'stock{fruit="apples"}');
  assert.equal(await area(page, 'Series').getAttribute('href'), 'series?tenant=team-a');

  await tenantButton(page).click();
  await page.getByLabel('Find a tenant').fill('neil');
  await page.getByRole('link', { name: ODD_TENANT }).click();
  await see(page, 'sold_olives');
  await page.waitForSelector('.cm-content:focus');
  await page.keyboard.type('sold_');
  await page.getByRole('option', { name: 'sold_olives' }).waitFor();
  await seeNo(page, 'apples');
  await page.goBack();
  await see(page, 'sold_apples');
  await seeNo(page, 'olives');
});

check('queries across tenants, and asks for one where a page needs one', async (page, { trusting: { url } }) => {
  await asOperator(page);
  const refused = watchRefusals(page);
  await page.goto(`${url}${queryPath('stock')}&tenant=team-a`);
  await tenantButton(page).click();
  await page.getByLabel('Find a tenant').fill('team');
  await page.getByRole('checkbox', { name: 'team-b' }).check();
  await page.getByRole('button', { name: 'Show 2 tenants' }).click();
  await row(page, /team-b.*bananas|bananas.*team-b/).waitFor();
  await seeGraph(page);
  assert.equal(tenantInAddress(page), 'team-a|team-b');
  await area(page, 'Series').click();
  await see(page, 'This page shows one tenant at a time.');
  await page.getByRole('link', { name: 'team-a' }).click();
  await see(page, '3 series in memory.');
  assert.deepEqual(refused, []);
});

check('offers all tenants only to an operator', async (page, { trusting, closed }) => {
  const refused = watchRefusals(page);
  const offer = page.getByRole('dialog').getByRole('button', { name: 'All tenants' });
  await page.goto(`${trusting.url}${queryPath('stock')}&tenant=@all`);
  await see(page, 'Only an authenticated operator can read all tenants.');
  assert.equal(await offer.count(), 0);

  await page.setExtraHTTPHeaders({ authorization: `Basic ${btoa(`${OPERATOR.username}:${OPERATOR.password}`)}` });
  await page.goto(`${closed.url}${queryPath('stock')}&tenant=team-a`);
  await tenantButton(page).click();
  await offer.click();
  await row(page, /team-b.*bananas|bananas.*team-b/).waitFor();
  await row(page, /team-a.*apples|apples.*team-a/).waitFor();
  assert.equal(tenantInAddress(page), '@all');
  await area(page, 'Series').click();
  await page.getByRole('link', { name: 'team-a' }).click();
  await see(page, '3 series in memory.');
  assert.deepEqual(refused, []);
});

check('shows an operator the homes of tenants', async (page, { trusting: { url } }) => {
  await asOperator(page);
  const homes = [
    { tenant: 'team-a', groups: [3], nextGroups: [3, 5], formerGroups: [], share: 0.75 },
    { tenant: ODD_TENANT, groups: [1, 2], nextGroups: null, formerGroups: [0], share: null },
  ];
  const json = { status: 'success', data: { mode: 'cluster', homes } };
  await page.route('**/api/v1/status/cluster', (route) => route.fulfill({ json }));
  await page.goto(`${url}status`);
  await part(page, 'Limits').click();
  await row(page, /team-a .*group 3 \(75.*% full/).waitFor();
  await row(page, /team-b .*all groups/).waitFor();
  await area(page, 'Cluster').click();
  await row(page, /team-a 3 moving to groups 3, 5 75/).waitFor();
  await row(page, `${ODD_TENANT} 1, 2 queries still read group 0`).waitFor();
});

check('shows an operator the server, and the limits and pairs of all', async (page, { trusting: { url } }) => {
  await asOperator(page);
  const withTenant = new Set();
  page.on('request', (request) => request.headers()['x-scope-orgid'] && withTenant.add(request.url().split('/v1/')[1]));
  await page.goto(`${url}status?tenant=team-a`);
  await part(page, 'Limits').click();
  await row(page, /team-a 3 of 100 .*30d/).waitFor();
  await page.locator('.body .row').first().click();
  await see(page, 'New series of requests are rejected.');
  await see(page, `job ${ODD_TEXT}`);
  await part(page, 'HA pairs').click();
  await row(page, `team-a ${ODD_TEXT} prom-0`).waitFor();
  await fetch(`${url}api/v1/query?query=sold_bananas`, { headers: { 'x-scope-orgid': 'team-b' } });
  await part(page, 'Queries').click();
  await page.getByLabel('Filter queries').fill('team-b');
  await row(page, 'team-b sold_bananas').click();
  assert.match(await page.getByRole('link', { name: 'Run it' }).getAttribute('href'), /&tenant=team-b$/);
  await part(page, 'Flags').click();
  await see(page, 'tenants.yml');
  await area(page, 'Cluster').click();
  await see(page, 'Data directory');
  // Only the badges are about the tenant.
  assert.deepEqual([...withTenant].sort(), ['alerts?only=count', 'query', 'status/senders']);
});

check('tells a tenant on every page that its series are rejected', async (page, { trusting: { url } }) => {
  await page.goto(`${url}${queryPath('stock')}&tenant=team-b`);
  await see(page, 'bananas');
  await tenantButton(page).click();
  await enterToken(page, TOKENS.b);
  await see(page, 'team-b has reached a limit: new series are rejected.');
});

check('says why the tenant of a link is refused', async (page, { trusting: { url } }) => {
  const refused = watchRefusals(page);
  const open = (tenant) => page.goto(`${url}${queryPath('stock')}&${new URLSearchParams({ tenant })}`);
  // Only an operator gets the list of tenants.
  await asOperator(page);
  await open(ODD_TEXT);
  await see(page, `The tenant ${ODD_TEXT} is not in the tenants file.`);
  await page.setExtraHTTPHeaders({});
  await enterToken(page, TOKENS.a);
  await see(page, 'apples');
  await open('team-b');
  await see(page, 'The token of this tab cannot read the tenant team-b.');
  await open('사과');
  await see(page, 'This link has an invalid tenant name: 사과.');
  assert.deepEqual(refused, ['/api/v1/status/tenants', '/api/v1/status/tenants']);
});

check('takes a token for this tab, and shows only what its tenant may see', async (page, { closed: { url } }) => {
  await page.goto(url + queryPath('stock'));
  await see(page, 'Sign in to see data.');
  await enterToken(page, 'wrong');
  await see(page, 'the token or password is wrong');
  await enterToken(page, TOKENS.sender);
  await see(page, 'lacks the “read” permission');

  const refused = watchRefusals(page);
  await enterToken(page, TOKENS.a);
  await seeGraph(page);
  await see(page, 'apples');
  assert.ok(!(await page.evaluate(() => location.href + JSON.stringify(localStorage))).includes(TOKENS.a));
  assert.equal(await area(page, 'Cluster').count(), 0);
  const texts = {
    Targets: 'There are no targets.',
    Alerts: 'There are no rules.',
    Series: '3 series',
    Status: '3 of 100',
  };
  for (const [name, text] of Object.entries(texts)) {
    await area(page, name).click();
    await see(page, text);
  }
  await part(page, 'HA pairs').click();
  await see(page, 'prom-0');
  await part(page, 'Queries').click();
  await row(page, 'stock').waitFor();
  await page.goto(`${url}cluster`);
  await see(page, 'Cluster is for operators.');
  await page.goto(`${url}flags`);
  await see(page, 'Flags are for operators.');

  await tenantButton(page).click();
  await enterToken(page, TOKENS.b);
  await see(page, '2 of 10 ');
  await seeNo(page, 'team-a');
  await tenantButton(page).click();
  await page.getByRole('button', { name: 'Forget the token' }).click();
  await see(page, 'Sign in to see data.');
  assert.deepEqual(refused, []);
});

check(
  'works with the password that the browser sends',
  async (page, { closed: { url } }) => {
    await page.goto(url + queryPath('stock'));
    await page.getByRole('button', { name: 'Sign in as operator' }).click();
    await area(page, 'Cluster').waitFor();
    await see(page, /no metric/i);
    await tenantButton(page).click();
    await page.getByRole('link', { name: 'team-b' }).click();
    await seeGraph(page);
    await see(page, 'bananas');
    await area(page, 'Status').click();
    await see(page, 'Running for');
  },
  { ...DESKTOP, httpCredentials: OPERATOR },
);

check('follows a gateway that sets the tenant, whatever a link names', async (page, { trusting }) => {
  const gateway = await startReverseProxy(trusting.url, '/team', { 'x-scope-orgid': 'team-b' });
  const url = `http://127.0.0.1:${gateway.address().port}/team/`;
  try {
    const refused = watchRefusals(page);
    await page.goto(url + queryPath('stock'));
    await seeGraph(page);
    await see(page, 'bananas');
    assert.equal(tenantInAddress(page), 'team-b');
    await page.goto(`${url}${queryPath('stock')}&tenant=team-a`);
    await see(page, 'A gateway sets the tenants of all requests: team-b.');
    assert.deepEqual(refused, []);
  } finally {
    gateway.close();
    gateway.closeAllConnections();
  }
});

check('shows pairs, and nothing of tenants, while these are off', async (page, { pairsOnly: { url } }) => {
  await page.goto(`${url}status`);
  await part(page, 'HA pairs').click();
  await row(page, `${ODD_TEXT} prom-0`).waitFor();
  await seeNo(page, /tenant/i);
  assert.equal(page.url(), `${url}status?show=pairs`);
  await part(page, 'Limits').click();
  await page.getByText('Memory of the process').waitFor();
});

check(
  'fits a phone, and has no faults of accessibility',
  async (page, { trusting: { url } }) => {
    await asOperator(page);
    const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
    const inspect = async () => {
      assert.equal(await isWiderThanScreen(page), false);
      const { violations } = await page.evaluate(() => window.axe.run());
      assert.deepEqual(
        violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`),
        [],
      );
    };
    const many = Array.from({ length: 30 }, (_, i) => `shop-${i}`).join('|');
    await page.goto(`${url}status?show=limits&search=team&tenant=${many}`);
    await row(page, 'team-b').click();
    await page.evaluate(axe);
    await inspect();
    await tenantButton(page).click();
    await page.getByLabel('Find a tenant').fill('team');
    await inspect();
  },
  PHONE,
);

// The last test: it changes the file of its server.
check('clears the page when its token is revoked, and stops asking', async (page, { closed }) => {
  await page.clock.install();
  await page.goto(closed.url);
  await enterToken(page, TOKENS.b);
  await see(page, 'sold_bananas');
  const path = join(closed.folder, 'tenants.yml');
  const file = JSON.parse(readFileSync(path, 'utf8'));
  file.tenants['team-b'].tokens = [];
  writeFileSync(path, JSON.stringify(file));
  closed.process.kill('SIGHUP');
  const headers = { authorization: `Bearer ${TOKENS.b}` };
  await until(async () => (await fetch(`${closed.api}/api/v1/labels`, { headers })).status === 401);
  await page.clock.fastForward(16_000);
  await see(page, 'Sign in to see data.');
  await seeNo(page, 'bananas');

  const refused = watchRefusals(page);
  await page.clock.runFor(60_000);
  await enterToken(page, TOKENS.a);
  await see(page, 'sold_apples');
  assert.deepEqual(refused, []);
});

check(
  'copies a curl command that signs in as the page does',
  async (page, { closed: { url } }) => {
    await page.goto(`${url}metrics`);
    await page.goto(`${url + queryPath('stock', { tab: 'table' })}&tenant=team-a`);
    await see(page, 'apples');
    await page.getByText('More').click();
    // The open menu finds out whether the browser sends a password.
    let command;
    await until(async () => (command = await copy(page, 'Copy as curl')).includes('$LOGIN'));
    const env = { ...process.env, LOGIN: `${OPERATOR.username}:${OPERATOR.password}` };
    assert.match((await promisify(execFile)('sh', ['-c', command], { env })).stdout, /apples/);
  },
  { ...DESKTOP, httpCredentials: OPERATOR },
);
