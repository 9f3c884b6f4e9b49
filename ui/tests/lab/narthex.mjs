// A Narthex of its own for tests: a process on a free port of loopback, with data in a folder that is deleted afterwards.
import { spawn } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readBuiltPage, servePage } from './page-server.mjs';
import { forward } from './reverse-proxy.mjs';

const START_MS_MAX = 60_000;

/** The program that NARTHEX_BINARY names, else the one that `cargo build` made. */
export function findBinary() {
  const target = process.env.CARGO_TARGET_DIR ?? join(import.meta.dirname, '../../../target');
  const binary = process.env.NARTHEX_BINARY ?? join(target, 'debug/narthex');
  return existsSync(binary) ? binary : undefined;
}

export class Narthex {
  /**
   * `configuration(port)` gives the text of prometheus.yml; `files` are written beside it; `headers` are an operator's.
   * `prepare(folder)` runs before the start.
   */
  static async start({ configuration, files = {}, flags = [], headers, prepare }) {
    const [port] = await freePorts(1);
    const folder = mkdtempSync(join(tmpdir(), 'narthex-page-'));
    for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
    writeFileSync(join(folder, 'prometheus.yml'), configuration(port));
    await prepare?.(folder);
    const narthex = new Narthex(port, folder, flags, headers);
    await narthex.launch();
    await narthex.servePage();
    return narthex;
  }

  constructor(port, folder, flags, headers) {
    this.headers = headers;
    this.flags = flags;
    this.port = port;
    this.folder = folder;
    this.api = `http://127.0.0.1:${port}`;
  }

  async launch() {
    const data = join(this.folder, 'data');
    const options = [
      `--config.file=prometheus.yml`,
      `--storage.path=${data}`,
      `--web.listen-address=127.0.0.1:${this.port}`,
      '--web.enable-remote-write-receiver',
      ...this.flags,
    ];
    this.process = spawn(findBinary(), ['all', ...options], { cwd: this.folder, stdio: ['ignore', 'ignore', 'pipe'] });
    let log = '';
    this.process.stderr.on('data', (text) => (log = (log + text).slice(-4000)));
    for (const end = Date.now() + START_MS_MAX; Date.now() < end;) {
      if (this.process.exitCode !== null) throw new Error(`narthex ended:\n${log}`);
      if (await this.isReady()) return;
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
    throw new Error(`narthex is not ready after ${START_MS_MAX} ms:\n${log}`);
  }

  async isReady() {
    return fetch(`${this.api}/-/ready`, { headers: this.headers }).then(
      (response) => response.ok,
      () => false,
    );
  }

  /**
   * The binary serves the page that it was built with. If ui/dist has another one, that is tested before the binary, so
   * that changes of the page need no build of the binary; CI does not allow it.
   */
  async servePage() {
    const embedded = await fetch(`${this.api}/query`).then((response) => response.text());
    if (embedded === readBuiltPage().index) {
      this.url = `${this.api}/`;
      return;
    }
    if (process.env.CI) throw new Error('The binary has another page than ui/dist: build it again.');
    console.log('The binary has another page than ui/dist. The tests use ui/dist before the API of the binary.');
    this.pages = await servePage({ api: (request, response, path) => forward(this.api, request, response, path) });
    this.url = `http://127.0.0.1:${this.pages.address().port}/`;
  }

  async stop() {
    if (this.process.exitCode !== null) return;
    const ended = new Promise((resolve) => this.process.once('exit', resolve));
    this.process.kill('SIGKILL');
    await ended;
  }

  async remove() {
    await this.stop();
    this.pages?.close();
    this.pages?.closeAllConnections();
    rmSync(this.folder, { recursive: true, force: true });
  }

  /** The value of a metric of the process itself. */
  async metric(name) {
    const text = await fetch(`${this.api}/metrics`).then((response) => response.text());
    const line = text.split('\n').find((candidate) => candidate.startsWith(`${name} `));
    return Number(line?.split(' ')[1]);
  }
}

export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => net.createServer());
  await Promise.all(servers.map((server) => new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return ports;
}
