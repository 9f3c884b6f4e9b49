// Timeouts and retries of the shared loader, on a simulated clock.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { loadModule } from './lab/load-module.mjs';

globalThis.document = new EventTarget();

const { poll } = await loadModule('src/api/poll.ts');

/** Polls a server whose responses take `takesSeconds`. Returns the seconds of the requests and of the results. */
async function simulate({ mock }, { kind, takesSeconds, fails, forSeconds }) {
  let second = 0;
  mock.timers.enable({ apis: ['setTimeout'] });
  mock.method(performance, 'now', () => second * 1e3);
  const requests = [];
  const results = [];
  const oldAt = [];
  const load = () => {
    requests.push(second);
    return new Promise((resolve, reject) => setTimeout(fails ? reject : resolve, takesSeconds * 1e3, 'response'));
  };
  const onState = ({ value, error, isOverdue, isOld }) => {
    if (isOld) oldAt.push(second);
    else if (value && !error && !isOverdue) results.push(second);
  };
  const { stop } = poll(load, onState, { kind });
  while (second++ < forSeconds) {
    mock.timers.tick(1e3);
    await new Promise(setImmediate);
  }
  stop();
  return { requests, results, oldAt };
}

test('a page takes the first response of a slow server', async (context) => {
  const { requests, results } = await simulate(context, { kind: 'status', takesSeconds: 20, forSeconds: 55 });
  assert.deepEqual({ requests, results }, { requests: [0, 30], results: [20, 50] });
});

test('a probe gets through to a slow server', async (context) => {
  const { results } = await simulate(context, { kind: 'probe', takesSeconds: 12, forSeconds: 50 });
  assert.deepEqual(results, [23, 45]);
});

test('a query that fails after a minute does not keep the server busy', async (context) => {
  const { requests } = await simulate(context, { kind: 'query', takesSeconds: 60, fails: true, forSeconds: 600 });
  assert.deepEqual(requests, [0, 61, 421]);
});

test('a query that fails at once is retried within seconds', async (context) => {
  const { requests } = await simulate(context, { kind: 'query', takesSeconds: 1, fails: true, forSeconds: 26 });
  assert.deepEqual(requests, [0, 2, 5, 9, 14, 20, 26]);
});

for (const [kind, takesSeconds, expected] of [
  ['status', 1, []],
  ['status', 8, [22, 40]],
  ['costly', 2, [16]],
  ['once', 2, []],
]) {
  test(`data that is refreshed is old after 14 s: ${kind}, ${takesSeconds} s`, async (context) => {
    const { oldAt } = await simulate(context, { kind, takesSeconds, forSeconds: 45 });
    assert.deepEqual(oldAt, expected);
  });
}
