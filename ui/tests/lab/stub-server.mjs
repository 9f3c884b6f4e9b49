// The page before an API that is made up: sizes and states that a real server reaches only with effort.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { servePage } from './page-server.mjs';

function fixture(name) {
  return JSON.parse(readFileSync(join(import.meta.dirname, '../fixtures', name), 'utf8')).data;
}

/**
 * `routes` adds to the answers below, or replaces them: `(parameters) => data`, a Buffer for a whole response, or
 * undefined for a 404. While `isStarting()`, the server answers nothing but how much of its log it has read.
 */
export function startStubServer(routes = {}, { isStarting = () => false, ...options } = {}) {
  const all = {
    query: () => ({ resultType: 'vector', result: [] }),
    'status/problems': () => [],
    'status/walreplay': () => ({ min: 0, max: 400, current: 100 }),
    'status/cluster': () => ({ mode: 'single', self: { name: '', roles: [], queries: true }, bucket: null }),
    ...routes,
  };
  return servePage({
    ...options,
    api: (request, response, path) => {
      if (isStarting() && !path.includes('walreplay')) response.writeHead(503).end('Service Unavailable');
      else answer(all, request, response, path);
    },
  });
}

async function answer(routes, request, response, path) {
  const [name, search] = path.replace('/api/v1/', '').split('?');
  const body = (await request.toArray()).join('');
  const data = routes[name]?.(new URLSearchParams(search || body));
  if (Buffer.isBuffer(data)) return response.writeHead(200, { 'content-type': 'application/json' }).end(data);
  const envelope =
    data === undefined
      ? { status: 'error', errorType: 'not_found', error: `no ${name} here` }
      : { status: 'success', data };
  response.writeHead(data === undefined ? 404 : 200, { 'content-type': 'application/json' });
  response.end(JSON.stringify(envelope));
}

/** As a Prometheus 3.14 answered them, with five alerts that fire and a rule that cannot be evaluated. */
export const rules = () => fixture('rules.json');

/** A cluster of three zones, whose third ingester is gone. */
export const clusterWithLostIngester = () => fixture('cluster-with-lost-ingester.json');

const SERVICES = ['checkout', 'payments', 'search', 'kubelet', 'mysql', 'redis', 'edge', 'kafka', 'backup', 'etcd'];

/** 40 groups of 10 rules: every tenth fires, and one cannot be evaluated. */
export function manyRules() {
  const activeAt = new Date(Date.now() - 3600e3).toISOString();
  const lastEvaluation = new Date().toISOString();
  const groups = Array.from({ length: 40 }, (_, g) => ({
    name: `${SERVICES[g % 10]}.${Math.floor(g / 10) + 1}`,
    file: '/etc/narthex/rules.yml',
    interval: 30,
    limit: 0,
    evaluationTime: 0.003,
    lastEvaluation,
    rules: Array.from({ length: 10 }, (_, r) => {
      const name = `${SERVICES[g % 10]}Slow${g * 10 + r}`;
      const labels = { severity: ['warning', 'critical', 'info'][r % 3] };
      const isFiring = r === 3;
      const alert = {
        labels: { alertname: name, instance: `host-${g}`, ...labels },
        annotations: { summary: `${name} on host-${g}` },
        state: 'firing',
        activeAt,
        value: '1.5e+00',
      };
      return {
        type: 'alerting',
        name,
        query: `node_load1 > ${r}`,
        state: isFiring ? 'firing' : 'inactive',
        duration: 60,
        keepFiringFor: 0,
        labels,
        annotations: { summary: '{{ $labels.instance }}' },
        alerts: isFiring ? [alert] : [],
        health: g === 7 && r === 0 ? 'err' : 'ok',
        lastError: g === 7 && r === 0 ? 'many-to-many matching not allowed' : undefined,
        evaluationTime: 0.0003,
        lastEvaluation,
      };
    }),
  }));
  return { groups };
}

/** 3,000 targets in 40 jobs; every 60th is down, for one of two reasons. */
export function manyTargets() {
  const lastScrape = new Date(Date.now() - 5000).toISOString();
  const activeTargets = Array.from({ length: 3000 }, (_, i) => {
    const job = `${SERVICES[i % 10]}-${Math.floor((i % 40) / 10) + 1}`;
    const scrapeUrl = `http://host-${String(i).padStart(4, '0')}.example:9100/metrics`;
    const error = i % 120 ? 'connect: connection refused' : 'context deadline exceeded';
    return {
      labels: { instance: scrapeUrl.slice(7, -8), job, zone: `zone-${'abc'[i % 3]}` },
      scrapePool: job,
      scrapeUrl,
      globalUrl: scrapeUrl,
      health: i % 60 ? 'up' : 'down',
      lastError: i % 60 ? '' : `Get "${scrapeUrl}": ${error}`,
      details: i % 60 ? undefined : { lastErrorKind: i % 120 ? 'connectionRefused' : 'timeout' },
      lastScrape,
      lastScrapeDuration: 0.002 + (i % 7) / 1000,
      scrapeInterval: '1m',
      scrapeTimeout: '10s',
    };
  });
  return { activeTargets, droppedTargets: [], droppedTargetCounts: {} };
}

const STEP_SECONDS = 30;
const POINTS = 121;

const pod = (i) => ({ __name__: 'pod_latency_seconds', job: 'checkout', zone: `zone-${i % 3}`, pod: `checkout-${i}` });

/** One of them jumps in the middle of the hour. */
export const JUMPING_POD = 7003;

/** Routes for an hour of `count` series, 26 MB of JSON for 10,000. */
export function manySeries(count) {
  const valueAt = (i, k) => {
    const jump = i === JUMPING_POD && k > 40 && k < 60 ? 0.5 : 0;
    return (0.1 + (i % 100) / 1000 + 0.01 * Math.sin(k / 9 + i) + jump).toFixed(5);
  };
  const respond = (resultType, result) =>
    Buffer.from(`{"status":"success","data":{"resultType":"${resultType}","result":[${result.join(',')}]}}`);
  const list = (toText) => Array.from({ length: count }, (_, i) => toText(i, JSON.stringify(pod(i))));
  return {
    query: (parameters) => {
      if (parameters.get('query') !== 'pod_latency_seconds') return { resultType: 'vector', result: [] };
      const time = parameters.get('time');
      return respond(
        'vector',
        list((i, metric) => `{"metric":${metric},"value":[${time},"${valueAt(i, POINTS - 1)}"]}`),
      );
    },
    query_range: (parameters) => {
      const end = Number(parameters.get('end'));
      const times = Array.from({ length: POINTS }, (_, k) => end - (POINTS - 1 - k) * STEP_SECONDS);
      const values = (i) => times.map((time, k) => `[${time},"${valueAt(i, k)}"]`).join(',');
      return respond(
        'matrix',
        list((i, metric) => `{"metric":${metric},"values":[${values(i)}]}`),
      );
    },
  };
}

/** `explain` of a selector in a cluster: two slices, of which the querier had to run a part. */
export function explainedInCluster(parameters) {
  const [query, end] = [parameters.get('query'), Number(parameters.get('time'))];
  const task = (node, more) => ({
    selector: `{__name__="${query}"}`,
    node,
    reason: null,
    groups: [],
    blocks: [],
    partitions: 16,
    series: 4350,
    seconds: 0.12,
    cpuSeconds: 0.08,
    bucketBytes: 0,
    cacheBytes: 0,
    networkBytes: 144_000,
    ...more,
  });
  const ofBlock = { blocks: ['01HZ0000000000000000000000'], bucketBytes: 2 << 20, cacheBytes: 32 << 20 };
  const refused = { groups: [1], reason: 'ingester-2: busy', networkBytes: 6_800_000 };
  const slices = [
    { start: end - 4800, end: end - 1260, steps: 60, tasks: [task('store-1', ofBlock)] },
    { start: end - 1200, end, steps: 21, tasks: [task('ingester-1', { groups: [0] }), task(null, refused)] },
  ];
  return {
    parts: [{ from: 0, to: query.length, depth: 0, kind: 'selector', series: 3, samples: 3, seconds: 0.002 }],
    execution: { seconds: 0.31, steps: 481, reusedSteps: 400, cacheReason: null, slices },
  };
}

/** `stores`: one has never answered, and one has no samples. */
export function someEndpoints() {
  const endpoint = (name, more) => ({
    name,
    health: 'up',
    group: null,
    lastCheck: new Date(Date.now() - 3000).toISOString(),
    lastError: null,
    labelSets: [],
    minTime: null,
    maxTime: null,
    calls: 12,
    failures: 0,
    series: 3400,
    bytes: 91_234,
    ...more,
  });
  const regions = [{ cluster: 'eu' }, { cluster: 'us' }];
  const failed = { health: 'down', lastCheck: '0001-01-01T00:00:00Z', lastError: '<b>connection refused' };
  return {
    sidecar: [endpoint('10.0.0.1:10901', { labelSets: [{ cluster: 'eu', replica: '0' }], minTime: 1.7e12 })],
    store: [endpoint('10.0.0.3:10901', { labelSets: regions, minTime: 2 ** 63, maxTime: -(2 ** 63) })],
    unknown: [endpoint('10.0.0.2:10901', failed)],
    remote_read: [endpoint('http://prometheus.example:9090/api/v1/read')],
  };
}

/** A metric with an unused label, an unused one with an odd name, a used one, and one that is sent on. */
export function someUsage() {
  const used = (selector, source, ageMs, loses = []) => ({
    selector,
    source,
    lastUsed: Date.now() - ageMs,
    count: 412,
    loses,
  });
  const metric = (name, state, series, savedSeries, more) => ({
    name,
    state,
    series,
    savedSeries,
    bytes: series * 900,
    savedBytes: savedSeries * 900,
    isSentOn: state === 'sentOn',
    lastUsed: state === 'used' ? Date.now() - 90e3 : null,
    labels: [],
    selectors: [],
    lines: [],
    ...more,
  });
  const retention = (name) => ({
    kind: 'retention',
    help: 'Keep it for 3d only: add this to the tenants file.',
    yaml: `defaults:\n  retention_by_series:\n    - {match: '{__name__="${name}"}', retention: 3d}\n`,
  });
  const rule = {
    kind: 'rule',
    help: 'Record the sum: add this to a rule file, and query sum:http_requests_total:rate5m instead of rate(http_requests_total[5m]).',
    yaml: `groups:
  - name: 'sum:http_requests_total:rate5m'
    rules:
      - record: 'sum:http_requests_total:rate5m'
        expr: 'sum without (user_id) (rate(http_requests_total[5m]))'
`,
  };
  const odd = 'größe.<b>of_a_queue_with_a_very_long_name_that_nobody_reads_bytes';
  const metrics = [
    metric('http_requests_total', 'used', 10_000, 9990, {
      labels: [
        { name: 'user_id', values: 10_000, isUsed: false, isSummed: true },
        { name: 'path', values: 10, isUsed: true, isSummed: false },
      ],
      selectors: [
        used('http_requests_total{user_id="42"}', 'query', 35 * 86400e3, ['user_id']),
        used('http_requests_total{path=~"/api/.*"}', 'rule', 90e3),
      ],
      lines: [rule, retention('http_requests_total')],
    }),
    metric(odd, 'unused', 2400, 2400, { lines: [retention(odd)] }),
    metric('node_cpu_seconds_total', 'used', 3200, 0, { selectors: [used('', 'storeApi', 90e3)] }),
    metric('node_load1', 'sentOn', 50, 0),
  ];
  return {
    'status/tsdb': () => ({
      headStats: { numSeries: 15_650, minTime: Date.now() - 3600e3 },
      seriesCountByMetricName: [{ name: 'http_requests_total', value: 10_000 }],
    }),
    'status/usage': () => ({
      since: Date.now() - 40 * 86400e3,
      reason: 'recordingBegan',
      reasonText: 'when recording began',
      metricCount: 4,
      seriesCount: 15_650,
      unusedMetricCount: 1,
      unusedSeriesCount: 2400,
      metrics,
      unnamed: [used('{job="node"}', 'federation', 20e3)],
      unnamedCount: 1,
    }),
  };
}
