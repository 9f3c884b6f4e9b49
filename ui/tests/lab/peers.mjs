// Other systems that Narthex talks to, on free ports of loopback.
import { execFileSync, spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePorts } from './narthex.mjs';
import { until } from './page-test.mjs';

/** The program that tools/peers.sh has unpacked, if any. */
export function findAlertmanager() {
  const variables = execFileSync(join(import.meta.dirname, '../../../tools/peers.sh'), ['--env', 'alertmanager']);
  return variables.toString().match(/^NARTHEX_PEER_ALERTMANAGER=(.*)$/m)?.[1];
}

export async function startAlertmanager() {
  const address = `127.0.0.1:${await freePorts(1)}`;
  const folder = mkdtempSync(join(tmpdir(), 'narthex-page-'));
  const [binary, config] = [join(folder, 'alertmanager'), join(folder, 'am.yml')];
  // Debian's build reads its templates below /usr/share. The copy has a relative path of the same length.
  const original = readFileSync(findAlertmanager(), 'latin1');
  const relocated = original.replaceAll('/usr/share/prometheus/alertmanager', 'usr/share//prometheus/alertmanager');
  writeFileSync(binary, relocated, { encoding: 'latin1', mode: 0o755 });
  writeFileSync(config, '{ route: { receiver: none }, receivers: [{ name: none }] }');
  const flags = [`--config.file=${config}`, `--storage.path=${join(folder, 'data')}`, '--cluster.listen-address='];
  const cwd = join(findAlertmanager(), '../../..');
  const child = spawn(binary, [...flags, `--web.listen-address=${address}`], { cwd, stdio: 'ignore' });
  const ended = new Promise((resolve) => child.once('exit', resolve));
  const alerts = () => fetch(`http://${address}/api/v2/alerts`).then((response) => response.json());
  await until(() => alerts().catch(() => false), 60_000);
  const stop = async () => {
    child.kill('SIGKILL');
    await ended;
    rmSync(folder, { recursive: true, force: true });
  };
  return { address, alerts, stop };
}

/** An API server of Kubernetes that has only pods. */
export async function startKubernetes() {
  const pods = [];
  const watches = [];
  const server = http.createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url, 'http://127.0.0.1');
    if (pathname !== '/api/v1/pods') return response.writeHead(404).end();
    response.writeHead(200, { 'content-type': 'application/json' });
    if (!searchParams.has('watch')) {
      return response.end(JSON.stringify({ metadata: { resourceVersion: String(pods.length) }, items: pods }));
    }
    response.flushHeaders();
    pods.slice(Number(searchParams.get('resourceVersion'))).forEach((pod) => announce(response, pod));
    watches.push(response);
  });
  const announce = (watch, object) => watch.write(`${JSON.stringify({ type: 'ADDED', object })}\n`);
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  return {
    url: `http://127.0.0.1:${server.address().port}`,
    addPod: (name, labels, containerPort) => {
      pods.push({
        kind: 'Pod',
        metadata: { name, namespace: 'shop', uid: name, resourceVersion: String(pods.length + 1), labels },
        spec: { containers: [{ name: 'main', ports: [{ containerPort, protocol: 'TCP' }] }] },
        status: { podIP: '127.0.0.1', phase: 'Running' },
      });
      watches.forEach((watch) => announce(watch, pods.at(-1)));
    },
    stop: () => {
      server.close();
      server.closeAllConnections();
    },
  };
}
