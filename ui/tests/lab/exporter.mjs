// Targets for trying and testing the page: a machine at /metrics, a shop at /shop, and ways to fail.
import http from 'node:http';

const TEXT = 'text/plain; version=0.0.4';
const OPEN_METRICS = 'application/openmetrics-text; version=1.0.0; charset=utf-8';

/** Values that a careless page would run as markup, cut, or let break its layout. */
export const ODD_TEXTS = {
  markup: '<b>not bold</b><img src=x onerror="document.title=\'pwned\'"><script>document.title="pwned"</script>',
  long: 'a very long value '.repeat(28),
  unbroken: 'x'.repeat(500),
  korean: '서울 데이터센터 3층 랙 17번 주문 처리 서버',
  arabic: 'خادم الطلبات في الرياض رقم ٧',
  quotes: 'a"b\\c',
  lines: 'first\nsecond\ttab',
  emoji: '🛒 cart',
};

const escape = (value) => value.replaceAll('\\', '\\\\').replaceAll('\n', '\\n').replaceAll('"', '\\"');

function machine() {
  const now = Date.now() / 1000;
  const wave = (period, phase = 0) => Math.sin((2 * Math.PI * now) / period + phase);
  const lines = [
    '# HELP node_load1 1m load average.',
    '# TYPE node_load1 gauge',
    `node_load1 ${(1.4 + wave(240)).toFixed(2)}`,
    '# HELP node_load5 5m load average.',
    '# TYPE node_load5 gauge',
    `node_load5 ${(1.4 + 0.5 * wave(900)).toFixed(2)}`,
    '# HELP node_memory_MemTotal_bytes Memory information field MemTotal_bytes.',
    '# TYPE node_memory_MemTotal_bytes gauge',
    'node_memory_MemTotal_bytes 25769803776',
    '# HELP node_memory_MemAvailable_bytes Memory information field MemAvailable_bytes.',
    '# TYPE node_memory_MemAvailable_bytes gauge',
    `node_memory_MemAvailable_bytes ${Math.round(9e9 + 2e9 * wave(1200))}`,
    '# HELP node_filesystem_size_bytes Filesystem size in bytes.',
    '# TYPE node_filesystem_size_bytes gauge',
    'node_filesystem_size_bytes{device="/dev/sda1",mountpoint="/"} 270582939648',
    '# HELP node_filesystem_avail_bytes Filesystem space available to non-root users in bytes.',
    '# TYPE node_filesystem_avail_bytes gauge',
    `node_filesystem_avail_bytes{device="/dev/sda1",mountpoint="/"} ${Math.round(6e10 + 1e9 * wave(3600))}`,
    '# HELP node_cpu_seconds_total Seconds the CPUs spent in each mode.',
    '# TYPE node_cpu_seconds_total counter',
  ];
  for (const cpu of [0, 1, 2, 3]) {
    const shares = { idle: 0.7, system: 0.1, user: 0.15, iowait: 0.05 };
    for (const [mode, share] of Object.entries(shares)) {
      // The integral of a rate that swings around its share.
      const seconds = share * (now - 1.7e9) + 8 * share * wave(300 + 60 * cpu, cpu);
      lines.push(`node_cpu_seconds_total{cpu="${cpu}",mode="${mode}"} ${seconds.toFixed(2)}`);
    }
  }
  lines.push('# HELP odd_texts Labels with texts that a page must show as they are.', '# TYPE odd_texts gauge');
  Object.entries(ODD_TEXTS).forEach(([kind, text], i) => {
    lines.push(`odd_texts{kind="${kind}",text="${escape(text)}"} ${i + wave(300, i)}`);
  });
  return lines.join('\n') + '\n';
}

const BOUNDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5];
const PATHS = ['/', '/login', '/cart', '/주문'];
const shop = new Map(PATHS.map((path) => [path, { buckets: BOUNDS.map(() => 0), count: 0, sum: 0, exemplars: [] }]));

function serveRequests() {
  for (const [path, histogram] of shop) {
    for (let i = 0; i < 20; i++) {
      const spread = Math.random() + Math.random() + Math.random() - 1.5;
      const seconds = Math.exp(-3.6 + 1.8 * spread + (path.length % 3) * 0.4);
      const first = BOUNDS.findIndex((bound) => seconds <= bound);
      histogram.count++;
      histogram.sum += seconds;
      if (first < 0) continue;
      for (let k = first; k < BOUNDS.length; k++) histogram.buckets[k]++;
      histogram.exemplars[first] = { seconds, trace: Math.random().toString(16).slice(2, 14), at: Date.now() / 1000 };
    }
  }
}

function shopMetrics() {
  const lines = [
    '# HELP shop_request_duration_seconds How long a request took, from the first byte to the last.',
    '# TYPE shop_request_duration_seconds histogram',
    '# UNIT shop_request_duration_seconds seconds',
  ];
  for (const [path, { buckets, count, sum, exemplars }] of shop) {
    buckets.forEach((n, k) => {
      const e = exemplars[k];
      const exemplar = e ? ` # {trace_id="${e.trace}"} ${e.seconds} ${e.at}` : '';
      lines.push(`shop_request_duration_seconds_bucket{path="${path}",le="${BOUNDS[k]}"} ${n}${exemplar}`);
    });
    lines.push(`shop_request_duration_seconds_bucket{path="${path}",le="+Inf"} ${count}`);
    lines.push(`shop_request_duration_seconds_sum{path="${path}"} ${sum}`);
    lines.push(`shop_request_duration_seconds_count{path="${path}"} ${count}`);
  }
  const open = Math.round(40 + 20 * Math.sin(Date.now() / 3e5));
  lines.push('# HELP shop_orders_open Orders that are not shipped yet.', '# TYPE shop_orders_open gauge');
  lines.push(`shop_orders_open ${open}`, '# EOF', '');
  return lines.join('\n');
}

const routes = {
  '/metrics': (response) => response.writeHead(200, { 'content-type': TEXT }).end(machine()),
  '/churn': (response) =>
    response.writeHead(200, { 'content-type': TEXT }).end(`${machine()}node_task{started="${Date.now()}"} 1\n`),
  '/shop': (response) => response.writeHead(200, { 'content-type': OPEN_METRICS }).end(shopMetrics()),
  '/500': (response) => response.writeHead(500).end('internal error'),
  '/login': (response) => response.writeHead(200, { 'content-type': TEXT }).end('<html>Sign in</html>'),
};

/** Listens on a free port of loopback, or on `port`. */
export async function startExporter(port = 0) {
  serveRequests();
  const timer = setInterval(serveRequests, 1000);
  const server = http.createServer((request, response) => {
    const route = routes[request.url.split('?')[0]];
    if (route) route(response);
    else response.writeHead(404).end();
  });
  await new Promise((resolve) => server.listen(port, '127.0.0.1', resolve));
  server.on('close', () => clearInterval(timer));
  return server;
}

if (process.argv[1] === import.meta.filename) {
  const server = await startExporter(Number(process.argv[2] ?? 0));
  console.log(`http://127.0.0.1:${server.address().port}/metrics`);
}
